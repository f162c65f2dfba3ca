"""The summary of a live search: what it tested, what it found, and what it did not test."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from bench.core.coverage import Coverage
from bench.core.phrases import counted
from bench.core.verdict import Verdict
from bench.live.capabilities import why_unsupported_here
from bench.search.cases import SearchSpace
from bench.search.explore import Search
from bench.search.plan import scenarios_for
from bench.search.seeds import count
from bench.systems import find_system
from bench.systems.described.capabilities import COMPACTIONS, FOLDER_SYNCS
from bench.workloads import supported_workloads

KINDS = (
    *("crash", "crash_during_fsync", "shutdown", "pause", "cut", "delay", "bandwidth", "power_loss", "failed_fsync"),
    *("full_disk", "slow_disk", "damaged_files", "clock_jump", "upgrades", "join", "leave", "transfer", "perform"),
    "packet_loss",
)
"""The kinds of faults (`Fault.kind`) and operators' requests that a search plays on a system that supports them."""
FEATURES = {
    "leader": "faults aimed at the leader, and most scenarios",
    "perform": "operators' actions",
    "cas": "compare-and-set",
    "file_calls": "crash points",
    "after_file_calls": "kills right after a file call",
}
"""Further capabilities, each with what is not tested without it."""


class FaultRow(msgspec.Struct, frozen=True):
    fault: str
    played: int
    hit: int
    found: tuple[str, ...]
    """The violations in whose smallest case this kind of fault hit."""


class Violation(msgspec.Struct, frozen=True):
    verdict: Verdict
    name: str
    cases: int
    reason: str
    notes: tuple[str, ...]
    report: str
    """The path of its report."""


class Summary(msgspec.Struct, frozen=True):
    system: str
    verdict: Verdict
    why_unknown: str
    seconds: float
    cases: Mapping[str, int]
    """The number of cases with a verdict, by `Case.kind`."""
    undecided: int
    acknowledged: int
    """The operations that succeeded."""
    points_tried: int
    points_seen: int
    """Each crash point counts once for each of the three faults."""
    faults: tuple[FaultRow, ...]
    violations: tuple[Violation, ...]
    expected: Mapping[str, int]
    """The exits, log lines and outages that were by design, by the rule that they matched."""
    not_tested: Mapping[str, str]
    """Each gap, with the way to close it."""


def summarise(search: Search, seconds: float) -> Summary:
    """Return the summary of the cases that this search has played, without a campaign's earlier ones."""
    coverage, failed = search.coverage, search.smallest_runs()
    rows = [
        FaultRow(
            kind.replace("_", " "),
            played,
            coverage.hit[kind],
            tuple(str(finding.fingerprint) for finding, run in failed if run.coverage.hit[kind]),
        )
        for kind, played in coverage.played.most_common()
    ]
    has_stopped = search.total.verdict is Verdict.INVALID and not search.campaign
    more = "continue past violations with --keep-going" if has_stopped else "raise --for"
    reached = "no case with a verdict got there" if search.total.unknown else "the search did not get there"
    gaps = [
        *_gaps(search.space, coverage, search.kinds["scenario"], f"{reached}; {more}"),
        *((name, "the scenario did not reach its state; see its run") for name in sorted(search.not_reached)),
        *((name, it.reason.partition(";")[0]) for name, it in search.checks.items() if it.verdict is Verdict.SKIPPED),
    ]
    cases = {failure.finding.fingerprint: count(failure.seeds) for failure in search.result.failures}
    return Summary(
        system=search.space.system,
        verdict=search.verdict,
        why_unknown=search.result.why_too_little(search.space),
        seconds=round(seconds, 1),
        cases=dict(search.kinds.most_common()),
        undecided=count(search.total.unknown),
        acknowledged=coverage.acknowledged,
        points_tried=len(coverage.points_tried),
        points_seen=len(coverage.points_seen),
        faults=tuple(rows),
        violations=tuple(
            Violation(
                it.verdict,
                str(it.fingerprint),
                cases.get(it.fingerprint, 1),
                it.reason,
                it.notes,
                str(run.stored.report),
            )
            for it, run in failed
        ),
        expected=dict(coverage.expected.most_common()),
        not_tested=_grouped(gaps),
    )


def _gaps(space: SearchSpace, coverage: Coverage, scenarios: int, not_reached: str) -> Iterator[tuple[str, str]]:
    system = find_system(space.system)
    for need in (need for need in dict.fromkeys((*KINDS, *FEATURES)) if not coverage.hit[need]):
        why = why_unsupported_here(need, space.system) or system.why_unsupported(need)
        if (why or need in KINDS) and (need != "cas" or "put" not in space.without):
            yield FEATURES.get(need, need.replace("_", " ")), why or coverage.misses.get(need, not_reached)
    others = {it.checks: it.name for it in reversed(supported_workloads(system)) if it.name not in space.workloads}
    yield from ((f"the workload {name}", "search again with --workload NAME") for name in others.values())
    if space.has_plan and (left := len(scenarios_for(space.without, space.most_nodes)) - scenarios) > 0:
        yield counted(left, "more scenario"), not_reached
    if "file_calls" not in space.without and (left := len(coverage.points_seen - coverage.points_tried)):
        yield counted(left, "more crash point"), not_reached
    if system.compacts_after(space.case_of(space.first_seed).plan) is None:
        yield "compactions, perhaps", COMPACTIONS.advice
    if coverage.hit["power_loss"] and (space.disk or system.disk) != "posix":
        yield "missing syncs of folders", FOLDER_SYNCS.advice


def _grouped(gaps: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Join the gaps that have the same remedy."""
    by_remedy: dict[str, list[str]] = {}
    for gap, remedy in gaps:
        by_remedy.setdefault(remedy, []).append(gap)
    return {", ".join(gaps): remedy for remedy, gaps in by_remedy.items()}
