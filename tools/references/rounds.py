"""The page of the built-in rounds, from their decorators and docstrings."""

import inspect
from collections.abc import Iterator, Sequence
from types import ModuleType

from bench.cluster.round_engine.fault_round import gather
from bench.cluster.round_engine.modifiers import MODIFIERS, Modifier
from bench.core.capabilities import CAPABILITIES
from bench.scenarios.rounds import MODULES, ROUNDS, Round
from tools.references import markdown

INTRODUCTION = """# Rounds

A *round* is a short function that brings a cluster under load into a state in which bugs are likely to show. A search
on real processes runs many of them. [The guide](../guides/rounds.md) explains how, and how to write your own.

```sh
python -m bench explore --system etcd --rounds figure_8       # run one round alone
python -m bench explore --system etcd --rounds 'late_*'       # search with only these
```

Each round on this page has these facts:

- **Variants** are versions of the round that differ in one choice. `slow_disk[leader]` names one, and `slow_disk` all.
- **Needs** are the [capabilities](#capabilities) that the system must have. Otherwise a search leaves the round out.
- **Weight** is the round's share of a search's time, relative to the other rounds.
- **Published bugs** are the reports that the round is modelled on, by project and issue number. The round may
  miss them. Those without a number are mostly among [the bench's own findings](../../findings/README.md).

A *bare majority* is the smallest possible one, such as two of three nodes. Many rounds *make the majority depend on*
a node: they form a bare majority in which only that node has the newest writes. If the node has lost one, no other
node can hide the loss."""
PLACES = {
    "start": "Runs before any node has run, in every fourth case of a search.",
    "first": "Runs only at the start of a case, before any node has restarted.",
    "last": "Runs only at the end of a case, because it may leave the cluster harmed.",
}
NEEDED_BY_ALL = "workload"


def page() -> str:
    blocks = [INTRODUCTION]
    for module in MODULES:
        blocks.extend(_topic(module))
    blocks.extend(_modifiers())
    all_declared: list[Round | Modifier] = [*ROUNDS.values(), *MODIFIERS.values()]
    needs = sorted({need for declared in all_declared for need in declared.needs} - {NEEDED_BY_ALL})
    blocks.append("## Capabilities")
    blocks.append(
        "Some capabilities come from the machine, and others from keys of [the system config](system-config.md)."
    )
    blocks.append(markdown.table(("capability", "meaning"), [(f"`{need}`", CAPABILITIES[need]) for need in needs]))
    return markdown.join(blocks)


def _modifiers() -> Iterator[str]:
    yield "## Modifiers"
    yield "A search adds one of these to [a round that it has run before](../guides/rounds.md#modifiers)."
    rows = [(f"`{name}`", declared.description, _needs(declared)) for name, declared in MODIFIERS.items()]
    yield markdown.table(("modifier", "what happens", "needs"), rows)


def _topic(module: ModuleType) -> Iterator[str]:
    file = module.__name__.rpartition(".")[2]
    families: dict[str, list[Round]] = {}
    for declared in gather(module).values():
        families.setdefault(declared.family, []).append(declared)
    yield f"## {file.replace('_', ' ').capitalize()}"
    yield markdown.from_docstring(inspect.getdoc(module) or "")
    yield f"Their code is in [{file}.py](../../bench/scenarios/rounds/{file}.py)."
    for family, variants in families.items():
        yield f"### {family}"
        yield markdown.from_docstring(inspect.getdoc(getattr(module, family)) or "")
        yield from _facts(variants)


def _facts(variants: Sequence[Round]) -> Iterator[str]:
    first = variants[0]
    facts = []
    if len(variants) == 1:
        facts.append(f"Needs: {_needs(first)}.")
        facts.append(f"Weight: {_weight(first)}.")
        if first.sources:
            facts.append(f"Published bugs: {markdown.escape(first.sources)}.")
    else:
        rows = [
            (f"`{variant.name.removeprefix(first.family)}`", _needs(variant), _weight(variant), variant.sources)
            for variant in variants
        ]
        yield markdown.table(("variant", "needs", "weight", "published bugs"), rows)
    if first.minimum > 3:
        facts.append(f"Runs only on {first.minimum} nodes or more.")
    if first.place in PLACES:
        facts.append(PLACES[first.place])
    yield markdown.bullets(facts)


def _needs(declared: Round | Modifier) -> str:
    needs = [f"`{need}`" for need in dict.fromkeys(declared.needs) if need != NEEDED_BY_ALL]
    return ", ".join(needs) or "nothing"


def _weight(declared: Round) -> str:
    return str(declared.weight) if declared.weight else "0, so it runs only on request"
