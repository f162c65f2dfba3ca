"""Judges evidence by checks, which are known by name, after a run and whenever it is judged again.

A check is a function from evidence to a finding. Those of `bench.checkers` are known by their names alone. Those of a
user's own are found only in the file that the user gives: nothing that a stored run names is ever executed.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from bench import checkers
from bench.checkers import (
    CLIENTS,
    ONE_STORY,
    SAFETY,
    availability,
    faults_touched_traffic,
    interference,
    leadership_is_handed_over,
    nobody_disturbs_a_leader,
    nodes_say_one_thing,
    served_while_a_majority_is_well,
    some_fault_touched_traffic,
    stable_storage,
    the_bench_did_not_interfere,
)
from bench.checkers.hung_clients import hanging
from bench.core.cluster import PromiseBrokenError
from bench.core.evidence import Evidence
from bench.core.nemesis import OWED_IN_THE_END
from bench.core.timeouts import LimitReachedError, time_limit
from bench.core.verdict import Check, Finding, Sight, Verdict, combined
from bench.runs.store import Findings, StoredRun
from bench.runs.tracebacks import as_python_tells

OURS: dict[str, Check] = {
    name: function
    for name, function in inspect.getmembers(checkers, inspect.isfunction)
    if inspect.get_annotations(function).get("return") == Finding.__name__
}
OF_A_CASE: tuple[Check, ...] = (
    *SAFETY,
    *CLIENTS,
    nodes_say_one_thing,
    served_while_a_majority_is_well,
    some_fault_touched_traffic,
    the_bench_did_not_interfere,
    availability,
)
"""A case has no checks of its own."""
BY_NODES: tuple[Check, ...] = (*SAFETY, leadership_is_handed_over, nobody_disturbs_a_leader)
"""The checks of ours that rest on the nodes' traces."""
WITNESSES: Mapping[Check, Sight] = {
    **dict.fromkeys(BY_NODES, Sight.TRACES),
    **dict.fromkeys((*CLIENTS, served_while_a_majority_is_well, nodes_say_one_thing), Sight.OUTSIDE),
}
"""What the checks of ours rest on that can find a promise broken."""
LIMIT_S = 120.0
"""How long one check may take."""
OWN = "own:"
"""Stands before the name of a user's own check."""
OUTCOME = "outcome"
"""The name of the finding that says how the scenario itself ended."""
DID_NOT_END = Finding(OUTCOME, Verdict.UNKNOWN, "the run did not end")


def of_a_case(sight: Sight) -> tuple[Check, ...]:
    """From outside, those that read no trace, except for when each node started and stopped."""
    return tuple(check for check in OF_A_CASE if sight is not Sight.OUTSIDE or check not in BY_NODES)


def of_a_scenario(own: Iterable[Check], sight: Sight = Sight.CORE) -> tuple[Check, ...]:
    """A scenario's own checks, and those of every scenario. Where faults fall where they may, not each is asked to have
    met something. From outside, what clients were told has to stand in for the nodes' traces."""
    own = tuple(own)
    if sight is Sight.OUTSIDE:
        own = tuple(dict.fromkeys((*(check for check in own if check not in BY_NODES), *ONE_STORY)))
    met = () if some_fault_touched_traffic in own else (faults_touched_traffic,)
    return (*own, served_while_a_majority_is_well, *met, the_bench_did_not_interfere, availability)


def name_of(check: Check) -> str:
    """The name that a run keeps the check by. A user's own check cannot be taken for one of ours, whatever it is
    called. Two of a user's own may have the same name, as those that one function makes; their order tells them apart.
    """
    name = getattr(check, "__name__", type(check).__name__)
    return name if OURS.get(name) is check else f"{OWN}{name}"


def find(name: str, own: Iterable[Check] = ()) -> Check | None:
    """The check of this name, among ours or `own`; None if there is none."""
    return OURS.get(name) or next((check for check in own if name_of(check) == name), None)


def broken(error: PromiseBrokenError, now_s: float) -> Finding:
    """The finding of a promise that was seen to be broken while a run was played."""
    found = error.finding
    witness = Sight.OUTSIDE if found.check in ("nothing_fails", *OWED_IN_THE_END) else Sight.CORE
    return replace(found, at_s=now_s if found.at_s is None else found.at_s, witness=witness)


def excused(finding: Finding, evidence: Evidence) -> Finding:
    """Return UNKNOWN for a violation that something else than the nodes may explain: a failure of the bench, links that
    were faulty and bypassed, a client that hung, or a disk that forgot what it had saved."""
    if finding.check != OUTCOME:
        finding = stable_storage.excused(finding, evidence)
    if finding.check == "nothing_fails":
        return interference.excused(finding, evidence)
    excuse = interference.in_the_way(evidence) or hanging(evidence)
    if finding.verdict is not Verdict.INVALID or excuse is None:
        return finding
    if finding.check not in (OUTCOME, *OWED_IN_THE_END):
        return finding
    return replace(finding, verdict=Verdict.UNKNOWN, reason=f"{finding.reason}; but {excuse}")


def judge(check: Check, evidence: Evidence) -> Finding:
    """What the check finds; UNKNOWN if it fails or does not end."""
    name = name_of(check).removeprefix(OWN)
    try:
        with time_limit(LIMIT_S):
            found: object = check(evidence)
    except LimitReachedError:
        return Finding(name, Verdict.UNKNOWN, f"the check did not end within {LIMIT_S:g} s")
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001
        *traceback, last = as_python_tells(error).splitlines()
        return Finding(name, Verdict.UNKNOWN, f"the check failed: {last}", details=tuple(traceback))
    if not isinstance(found, Finding):
        return Finding(name, Verdict.UNKNOWN, f"the check returned {found!r}, which is no Finding")
    if name_of(check).startswith(OWN):
        # Nobody knows what it rests on.
        found = interference.excused(found, evidence)
    return replace(found, witness=WITNESSES.get(check))


@dataclass(frozen=True)
class Judgement:
    """A stored run judged again, beside its stored findings."""

    findings: Findings
    said: Findings | None
    """None if the run did not end."""

    @property
    def verdict(self) -> Verdict:
        return combined(self.findings.all)

    @property
    def agrees(self) -> bool:
        """Whether judging again gives the stored findings."""
        return self.findings == self.said


def judge_again(run: StoredRun, own: Iterable[Check] = ()) -> Judgement:
    """Judge a run from its evidence, by the checks it was judged by, some of which may be in `own`. What was told while
    it was played stays as it is. Raises UserError."""
    said = run.findings()
    told = (DID_NOT_END,) if said is None else said.told
    played = said is None or not said.all or combined(said.all) is not Verdict.SKIPPED
    names = run.manifest.checks if played else ()
    evidence = run.evidence()
    left = list(own)
    return Judgement(Findings(told=told, judged=tuple(_by_name(name, left, evidence) for name in names)), said)


def _by_name(name: str, left: list[Check], evidence: Evidence) -> Finding:
    """Judge by the check of this name, which is taken out of `left` if it is there."""
    check = find(name, left)
    if check in left:
        left.remove(check)
    if check is None:
        known = name.removeprefix(OWN)
        where = "say with --scenarios in which file it is" if known != name else "this bench has none of this name"
        return Finding(known, Verdict.UNKNOWN, f"there is no such check; {where}")
    return judge(check, evidence)
