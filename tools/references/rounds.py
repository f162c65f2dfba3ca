"""The page of the built-in rounds, from their decorators and docstrings."""

import inspect
import re
from collections.abc import Iterator, Sequence
from types import ModuleType

from bench.cluster.round_engine.fault_round import gather
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.scenarios.rounds import MODULES, Round
from bench.search.selection import CHECKSUM_ROUNDS
from tools.references import markdown

INTRODUCTION = """# Rounds

These are the built-in rounds of a search. [The guide](../guides/rounds.md) explains how to choose among them, and
[another](../guides/own-rounds.md) how to write your own. The code of each round has the details, and the published bugs
that it is modelled on.

Words in brackets are *variants*: `slow_disk[leader]` names one, and `slow_disk` all of them. A search skips the rounds
that your system cannot run, and its summary says why.

A *bare majority* is the smallest possible one, such as two of three nodes. Many rounds *make the majority depend on*
a node: they form a bare majority in which only that node has the newest writes. If the node has lost one, no other
node can hide the loss."""
PURPOSE = re.compile(r"This finds .*?\.(?= |$)")
"""The sentence of a round's docstring that names the bug at which it aims."""
USUAL_MINIMUM_NODES = 3


def page() -> str:
    blocks = [INTRODUCTION]
    for module in MODULES:
        blocks.extend(_topic(module))
    blocks.append("## Modifiers")
    blocks.append("A search adds one of these to [a round that it has run before](../guides/rounds.md#modifiers).")
    blocks.append(markdown.bullets(f"**`{name}`**: {modifier.description}" for name, modifier in MODIFIERS.items()))
    return markdown.join(blocks)


def _topic(module: ModuleType) -> Iterator[str]:
    file = module.__name__.partition(".rounds.")[2].replace(".", "/")
    families: dict[str, list[Round]] = {}
    for declared in gather(module).values():
        families.setdefault(declared.family, []).append(declared)
    summary = markdown.summary(inspect.getdoc(module) or "")
    yield f"## {file.replace('_', ' ').replace('/', ': ').capitalize()}"
    yield markdown.wrap(f"{summary} See [{file}.py](../../bench/scenarios/rounds/{file}.py).")
    yield markdown.bullets(_family(variants, module) for variants in families.values())


def _family(variants: Sequence[Round], module: ModuleType) -> str:
    first = variants[0]
    title = f"**`{first.family}`**"
    if len(variants) > 1:
        title += " " + ", ".join(f"`{variant.name.removeprefix(first.family)}`" for variant in variants)
    docstring = inspect.getdoc(getattr(module, first.family)) or ""
    sentences = [markdown.summary(docstring), *PURPOSE.findall(" ".join(docstring.split()))]
    if first.minimum > USUAL_MINIMUM_NODES:
        sentences.append(f"Needs {first.minimum} nodes or more.")
    if not first.weight:
        is_checksummed = any(name.startswith(f"{first.family}[") for name in CHECKSUM_ROUNDS)
        sentences.append(f"Runs only on request{', or with `checksummed_files`' if is_checksummed else ''}.")
    return f"{title}: {' '.join(sentences)}"
