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
    CONSISTENCY,
    SAFETY,
    availability,
    faults_touched_traffic,
    healthy_majority_is_available,
    interference,
    leadership_transfer_is_prompt,
    no_bench_failure,
    no_disruptive_elections,
    some_fault_touched_traffic,
    stable_storage,
    statuses_are_consistent,
)
from bench.checkers.hung_clients import hanging
from bench.core.cluster import ViolationError
from bench.core.evidence import Evidence
from bench.core.nemesis import RECOVERY_CHECKS
from bench.core.timeouts import TimeLimitError, time_limit
from bench.core.verdict import Check, Finding, Verdict, Visibility, combined
from bench.runs.store import Findings, StoredRun
from bench.runs.tracebacks import user_traceback

OURS: dict[str, Check] = {
    name: function
    for name, function in inspect.getmembers(checkers, inspect.isfunction)
    if inspect.get_annotations(function).get("return") == Finding.__name__
}
CASE_CHECKS: tuple[Check, ...] = (
    *SAFETY,
    *CLIENTS,
    statuses_are_consistent,
    healthy_majority_is_available,
    some_fault_touched_traffic,
    no_bench_failure,
    availability,
)
"""A case has no checks of its own."""
BY_NODES: tuple[Check, ...] = (*SAFETY, leadership_transfer_is_prompt, no_disruptive_elections)
"""The checks of ours that rest on the nodes' traces."""
CHECK_VISIBILITY: Mapping[Check, Visibility] = {
    **dict.fromkeys(BY_NODES, Visibility.TRACES),
    **dict.fromkeys((*CLIENTS, healthy_majority_is_available, statuses_are_consistent), Visibility.BLACK_BOX),
}
"""What the checks of ours rest on that can find a promise broken."""
LIMIT_S = 120.0
"""How long one check may take."""
OWN = "own:"
"""Stands before the name of a user's own check."""
OUTCOME = "outcome"
"""The name of the finding that says how the scenario itself ended."""
DID_NOT_END = Finding(OUTCOME, Verdict.UNKNOWN, "the run did not end")


def checks_for_case(visibility: Visibility) -> tuple[Check, ...]:
    """From outside, those that read no trace, except for when each node started and stopped."""
    return tuple(check for check in CASE_CHECKS if visibility is not Visibility.BLACK_BOX or check not in BY_NODES)


def checks_for_scenario(own: Iterable[Check], visibility: Visibility = Visibility.WHITE_BOX) -> tuple[Check, ...]:
    """A scenario's own checks, and those of every scenario. Where faults fall where they may, not each is asked to have
    met something. From outside, what clients were told has to stand in for the nodes' traces."""
    own = tuple(own)
    if visibility is Visibility.BLACK_BOX:
        own = tuple(dict.fromkeys((*(check for check in own if check not in BY_NODES), *CONSISTENCY)))
    met = () if some_fault_touched_traffic in own else (faults_touched_traffic,)
    return (*own, healthy_majority_is_available, *met, no_bench_failure, availability)


def name_of(check: Check) -> str:
    """The name that a run keeps the check by. A user's own check cannot be taken for one of ours, whatever it is
    called. Two of a user's own may have the same name, as those that one function makes; their order tells them apart.
    """
    name = getattr(check, "__name__", type(check).__name__)
    return name if OURS.get(name) is check else f"{OWN}{name}"


def find(name: str, own: Iterable[Check] = ()) -> Check | None:
    """The check of this name, among ours or `own`; None if there is none."""
    return OURS.get(name) or next((check for check in own if name_of(check) == name), None)


def finding_of(error: ViolationError, now_s: float) -> Finding:
    """The finding of a promise that was seen to be broken while a run was played."""
    found = error.finding
    detected_by = Visibility.BLACK_BOX if found.check in ("no_node_crashes", *RECOVERY_CHECKS) else Visibility.WHITE_BOX
    return replace(found, at_s=now_s if found.at_s is None else found.at_s, detected_by=detected_by)


def excused(finding: Finding, evidence: Evidence) -> Finding:
    """Return UNKNOWN for a violation that something else than the nodes may explain: a failure of the bench, links that
    were faulty and bypassed, a client that hung, or a disk that forgot what it had saved."""
    if finding.check != OUTCOME:
        finding = stable_storage.excused(finding, evidence)
    if finding.check == "no_node_crashes":
        return interference.excused(finding, evidence)
    excuse = interference.interference_reason(evidence) or hanging(evidence)
    if finding.verdict is not Verdict.INVALID or excuse is None:
        return finding
    if finding.check not in (OUTCOME, *RECOVERY_CHECKS):
        return finding
    return replace(finding, verdict=Verdict.UNKNOWN, reason=f"{finding.reason}; but {excuse}")


def run_check(check: Check, evidence: Evidence) -> Finding:
    """What the check finds; UNKNOWN if it fails or does not end."""
    name = name_of(check).removeprefix(OWN)
    try:
        with time_limit(LIMIT_S):
            found: object = check(evidence)
    except TimeLimitError:
        return Finding(name, Verdict.UNKNOWN, f"the check did not end within {LIMIT_S:g} s")
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001
        *traceback, last = user_traceback(error).splitlines()
        return Finding(name, Verdict.UNKNOWN, f"the check failed: {last}", details=tuple(traceback))
    if not isinstance(found, Finding):
        return Finding(name, Verdict.UNKNOWN, f"the check returned {found!r}, which is no Finding")
    if name_of(check).startswith(OWN):
        # Nobody knows what it rests on.
        found = interference.excused(found, evidence)
    return replace(found, detected_by=CHECK_VISIBILITY.get(check))


@dataclass(frozen=True)
class Recheck:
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


def recheck(run: StoredRun, own: Iterable[Check] = ()) -> Recheck:
    """Judge a run from its evidence, by the checks it was judged by, some of which may be in `own`. What was told while
    it was played stays as it is. Raises UserError."""
    said = run.findings()
    told = (DID_NOT_END,) if said is None else said.online
    played = said is None or not said.all or combined(said.all) is not Verdict.SKIPPED
    names = run.manifest.checks if played else ()
    evidence = run.evidence()
    left = list(own)
    return Recheck(Findings(online=told, offline=tuple(_by_name(name, left, evidence) for name in names)), said)


def _by_name(name: str, left: list[Check], evidence: Evidence) -> Finding:
    """Judge by the check of this name, which is taken out of `left` if it is there."""
    check = find(name, left)
    if check in left:
        left.remove(check)
    if check is None:
        known = name.removeprefix(OWN)
        where = "say with --scenarios in which file it is" if known != name else "this bench has none of this name"
        return Finding(known, Verdict.UNKNOWN, f"there is no such check; {where}")
    return run_check(check, evidence)
