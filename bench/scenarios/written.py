"""A case as the Python text of a scenario, for whoever would rather go on in Python. Pure."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator
from enum import Enum

import msgspec

from bench import case as cases
from bench.case import PROFILES, Case, Timings
from faults.errors import UserError

FILE = '''\
"""A case, as a scenario. So it fails as the case does, in virtual time and on real processes:

    python -m bench run FILE --world simulated --seed {seed} {options}
    python -m bench run FILE {options}

In virtual time the core of the nodes is judged too, which may break another promise before.
"""

{imports}


@scenario(
    nodes={nodes},
    spare={spare},
    checks=[*SAFETY, *CLIENTS, nodes_say_one_thing, some_fault_touched_traffic],
    starts_nodes=False,
    settings=Settings(
{settings}    ),
)
def {name}(cluster: Cluster) -> None:
    """With every fault over all nodes agree, and clients are served."""
    faults = [
{faults}    ]
    play_faults(cluster, faults, length_s={length_s!r}, workload="{workload}", rate_per_s={rate!r}, retries={retries!r})
'''
USED = {
    "bench.case": {"Settings"},
    "bench.checkers": {"CLIENTS", "SAFETY", "nodes_say_one_thing", "some_fault_touched_traffic"},
    "bench.cluster": {"Cluster"},
    "bench.scenarios": {"play_faults", "scenario"},
}
"""What every such file imports."""
TIMINGS = Timings._fields


def as_scenario(case: Case, name: str) -> str:
    """The text of a file with one scenario, which is called `name`. Raises UserError for what only a case can say."""
    schedule, settings = case.schedule, case.settings
    spare = len(schedule.nodes) - len(schedule.members)
    if (usual := cases.plan(len(schedule.members), spare=spare)) and usual.nodes != schedule.nodes:
        raise UserError(f"the nodes of a scenario are called {', '.join(usual.nodes)}; rename those of the case first")
    return FILE.format(
        seed=case.seed,
        options=" ".join(_options(case)),
        imports="\n".join(_imports(case)),
        nodes=len(schedule.members),
        spare=spare,
        settings="".join(
            f"        {field}={python(value)},\n" for field, value in _told(settings) if field not in TIMINGS
        ),
        name=name,
        faults="".join(f"        {python(fault)},\n" for fault in schedule.faults),
        length_s=schedule.length_s,
        workload=case.workload,
        rate=case.rate_per_s,
        retries=case.retries,
    )


def python(value: object) -> str:
    """The value as Python writes it, without what goes without saying."""
    match value:
        case msgspec.Struct():
            return f"{type(value).__name__}({', '.join(f'{field}={python(told)}' for field, told in _told(value))})"
        case Enum():
            return f"{type(value).__name__}.{value.name}"
        case tuple():
            return f"({', '.join(map(python, value))}{',' if len(value) == 1 else ''})"
        case str():
            return json.dumps(value)
        case _:
            return repr(value)


def _told(value: msgspec.Struct) -> Iterator[tuple[str, object]]:
    """The fields that are not as usual."""
    for field in msgspec.structs.fields(value):
        if (told := getattr(value, field.name)) != field.default:
            yield field.name, told


def _options(case: Case) -> Iterator[str]:
    """Which its run needs in either world. Raises UserError for timings that no profile has."""
    timings = Timings(*(getattr(case.settings, field) for field in TIMINGS))
    profile = next((name for name, known in PROFILES.items() if known == timings), None)
    if profile is None:
        raise UserError(f"no profile has the timings {timings}, and a scenario has those of a profile")
    yield f"--profile {profile}"
    if case.flaw is not None:
        yield f"--flaw {case.flaw}"


def _imports(case: Case) -> Iterator[str]:
    """A line for each module."""
    used = defaultdict(set, {module: set(names) for module, names in USED.items()})
    waiting: list[object] = list(case.schedule.faults)
    for value in waiting:
        if isinstance(value, msgspec.Struct | Enum):
            used[type(value).__module__].add(type(value).__name__)
        if isinstance(value, msgspec.Struct):
            waiting += [told for _, told in _told(value)]
    for module, names in sorted(used.items()):
        yield f"from {module} import {', '.join(sorted(names))}"
