"""What a live search has tested, and what it has not."""

from collections.abc import Iterator
from typing import NamedTuple

from bench.checkers.fault_coverage import NOT_REACHED
from bench.core.coverage import Coverage, never_reached
from bench.core.periods import round_of, shows_in_ending
from bench.core.phrases import counted
from bench.core.verdict import Finding, Verdict
from bench.live.capabilities import why_unsupported_here
from bench.runs.scenario_files import known_rounds
from bench.search.case_result import CaseResult
from bench.search.cases import SearchSpace
from bench.search.explore import Search
from bench.search.selection import FAULTS
from bench.systems import find_system
from bench.systems.described.capabilities import COMPACTIONS, FOLDER_SYNCS
from bench.workloads import supported_workloads

NEVER_PLAYED = ("disk_loss", "older_disk", "lost_files", "memory_limit")
"""The faults that only scenarios inject."""
NOT_CHOSEN = "not chosen; see --rounds and --nodes"
FEATURES = {"cas": "compare-and-set", "delete": "deletions", "after_file_calls": "kills right after a file call"}
"""Further capabilities, each with what is not tested without it."""

Gap = tuple[str, str]
"""Something that was not tested, and the way to change that."""


class RoundRow(NamedTuple):
    """A row of the table of rounds."""

    round: str
    played: int
    completed: int
    """The times that none of its waits timed out."""
    reached: int
    """The times that its own faults also hit, and its state was observed."""
    seconds: float
    longest_gap_s: float
    """The longest time without an acknowledged write. It has no verdict: many rounds leave no majority."""
    found: tuple[str, ...]
    sources: str
    """The public bugs of this kind."""


def total_coverage(search: Search) -> Coverage:
    """Return the coverage of all cases of this command. Those without a verdict count here, but close no gap."""
    runs = [*search.runs(decided=True), *search.runs(decided=False)]
    return sum((run.coverage for run in runs), Coverage())


def crash_points(search: Search) -> tuple[int, int]:
    """Return the numbers of crash points that were tried and seen. Each counts once for each of its rounds."""
    tried = {(planned.name, planned.point) for planned in _decided_coverage(search).reached if planned.point}
    seen = {(ended.round.name, point) for ended in total_coverage(search).rounds for point in ended.points}
    return len(tried), len(seen)


def round_rows(search: Search) -> list[RoundRow]:
    """Return a row for each round that this command has played."""
    coverage = total_coverage(search)
    reached = [planned.name for planned in coverage.reached]
    failures = (*search.failed, *search.result.failures.values())
    found = {(_only_round(failure), failure.finding.verdict) for failure in failures}
    rows = []
    for name, known in known_rounds(search.world.round_file).items():
        played = [ended for ended in coverage.rounds if ended.round.name == name]
        if not played:
            continue
        row = RoundRow(
            round=name,
            played=len(played),
            completed=sum(not ended.missed for ended in played),
            reached=reached.count(name),
            seconds=round(sum(ended.at_s - ended.since_s for ended in played), 1),
            longest_gap_s=coverage.write_gaps_ms[name] / 1000,
            found=tuple(verdict for verdict in Verdict if (name, verdict) in found),
            sources=known.sources,
        )
        rows.append(row)
    return rows


def where_it_showed(failure: CaseResult) -> str:
    """Return the name of the round in which the violation showed, "the ending", or "" if that is unknown."""
    if failure.run is None:
        return ""
    rounds = failure.run.coverage.rounds
    if shows_in_ending(failure.finding, rounds):
        return "the ending"
    ended = round_of(failure.finding, rounds)
    return ended.round.name if ended else ""


def not_tested(search: Search) -> dict[str, str]:
    """Return each gap of the search, with the way to close it. Gaps that have the same advice are joined."""
    gaps = (
        *_untested_faults(search),
        *_untested_features(search.space),
        *_untested_rounds(search),
        *_untested_setups(search),
        *_skipped_checks(search),
    )
    by_advice: dict[str, list[str]] = {}
    for name, advice in gaps:
        by_advice.setdefault(advice, []).append(name)
    return {", ".join(dict.fromkeys(names)): advice for advice, names in by_advice.items()}


def _decided_coverage(search: Search) -> Coverage:
    return sum((run.coverage for run in search.runs(decided=True)), Coverage())


def _only_round(failure: CaseResult) -> str:
    """Return the name of the case's round, or "" if it played several. Only a round that fails alone gets credit."""
    if failure.run is None:
        return ""
    names = {ended.round.name for ended in failure.run.coverage.rounds}
    return names.pop() if len(names) == 1 else ""


def _why_impossible(space: SearchSpace, *needs: str) -> str:
    """Return why the machine, the system or the options rule out one of these needs, or "" if they do not."""
    system = find_system(space.system)
    for need in needs:
        if reason := why_unsupported_here(need, space.system) or system.why_unsupported(need):
            return reason
    return "" if space.left_out.isdisjoint(needs) else "left out by --faults"


def _why_not_reached(search: Search) -> str:
    advice = "continue past violations with --keep-going" if search.has_stopped else "raise --for"
    return f"no case with a verdict got there; {advice}"


def _untested_faults(search: Search) -> Iterator[Gap]:
    rounds = search.space.rounds
    chosen = {need for spec in rounds for need in spec.needs}
    if any(spec.name == "random_schedule" for spec in rounds):
        chosen |= set(FAULTS) - {"damaged_files"}
    misses = _decided_coverage(search).misses
    for fault in FAULTS:
        if fault not in NEVER_PLAYED and fault not in search.result.faults_hit:
            why_not_played = _why_not_reached(search) if fault in chosen else NOT_CHOSEN
            yield fault, _why_impossible(search.space, fault) or misses.get(fault, why_not_played)


def _untested_features(space: SearchSpace) -> Iterator[Gap]:
    if "put" not in space.without:
        for need, feature in FEATURES.items():
            if reason := _why_impossible(space, need):
                yield feature, reason
    udp = "delay, duplication and reordering of datagrams, " if find_system(space.system).udp_ports else ""
    yield f"{udp}duplication and reordering of messages within a TCP connection", "no live fault does that"


def _untested_rounds(search: Search) -> Iterator[Gap]:
    rounds = known_rounds(search.world.round_file)
    chosen = {spec.name for spec in search.space.rounds}
    missed = never_reached(_decided_coverage(search).results)
    are_most_chosen = 2 * len(chosen) > len(rounds)
    for name, known in rounds.items():
        if name in chosen:
            if name not in search.result.rounds_reached:
                yield name, missed.get(name, _why_not_reached(search))
        elif reason := _why_impossible(search.space, name, known.family, *known.needs):
            yield name, reason
        else:
            yield name if are_most_chosen else "all other rounds", NOT_CHOSEN


def _untested_setups(search: Search) -> Iterator[Gap]:
    """Yield what another workload, description or disk model would test."""
    space = search.space
    system = find_system(space.system)
    faults_hit = search.result.faults_hit
    others = [workload for workload in supported_workloads(system) if workload.name not in space.workloads]
    first_by_checks = {workload.checks: workload.name for workload in reversed(others)}
    for name in first_by_checks.values():
        yield f"the workload {name}", "search again with --workload NAME"
    if not (system.checksummed_files or "damaged_files" in faults_hit or _why_impossible(space, "damaged_files")):
        yield "checksums", 'if the system detects damaged files, add checksummed_files = "*" to the description'
    if system.compacts_after(space.case_of(0).plan) is None:
        yield "compactions, perhaps", COMPACTIONS.advice
    if "power_loss" in faults_hit and (space.disk or system.disk) != "posix":
        yield "missing syncs of folders", FOLDER_SYNCS.advice


def _skipped_checks(search: Search) -> Iterator[Gap]:
    """Yield each check that a case with a verdict has skipped, with one reason and the number of such cases."""
    runs = search.runs(decided=True)
    by_check: dict[str, list[Finding]] = {}
    for run in runs:
        skipped = {finding.check: finding for finding in run.findings if finding.verdict is Verdict.SKIPPED}
        for check, finding in skipped.items():
            by_check.setdefault(check, []).append(finding)
    for check, findings in by_check.items():
        if findings[0].rule != NOT_REACHED:  # The table of rounds counts those.
            reason = findings[0].reason.partition(";")[0]
            yield check, f"{reason} (in {len(findings)} of {counted(len(runs), 'case')})"
