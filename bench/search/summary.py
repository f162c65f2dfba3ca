"""The summary of a live search: what it tested, what it found, and what it did not test."""

from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from bench.checkers.fault_coverage import NOT_REACHED
from bench.core.coverage import Coverage, never_reached
from bench.core.periods import round_of, shows_in_ending
from bench.core.phrases import counted
from bench.core.verdict import Verdict
from bench.live.capabilities import why_unsupported_here
from bench.rounds import Round
from bench.runs.scenario_files import known_rounds
from bench.search.explore import Search
from bench.search.seeds import count
from bench.search.selection import FAULTS
from bench.search.trial import Trial
from bench.systems import find_system
from bench.systems.described.capabilities import COMPACTIONS, FOLDER_SYNCS
from bench.workloads import supported_workloads

NEVER_PLAYED = ("disk_loss", "older_disk", "lost_files", "memory_limit")
"""The faults that only scenarios inject."""
NOT_CHOSEN = "not chosen; see --rounds and --nodes"
FEATURES = {"cas": "compare-and-set", "delete": "deletions", "after_file_calls": "kills right after a file call"}
"""Further capabilities, each with what is not tested without it."""


class RoundRow(msgspec.Struct, frozen=True):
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


class FaultRow(msgspec.Struct, frozen=True):
    fault: str
    played: int
    hit: int


class Violation(msgspec.Struct, frozen=True):
    verdict: Verdict
    name: str
    cases: int
    reason: str
    notes: tuple[str, ...]
    report: str
    """The path of its report."""
    round: str
    seconds: float
    """The time until the search first reported it."""


class Summary(msgspec.Struct, frozen=True):
    system: str
    verdict: Verdict
    why_unknown: str
    seconds: float
    cases: Mapping[str, int]
    """The number of cases with a verdict, by that verdict."""
    undecided: int
    """The UNKNOWN cases. Their rounds, faults and operations are counted, but close no gap of `not_tested`."""
    why_undecided: Mapping[str, str]
    """The reason of each UNKNOWN case, by the ID of its run."""
    interrupted: int
    """The cases that were in flight when the search stopped."""
    acknowledged: int
    """The operations that succeeded."""
    points_tried: int
    points_seen: int
    """Each crash point counts once for each of its rounds."""
    longest_outage: tuple[float, str]
    time_shares: Mapping[str, float]
    rounds: tuple[RoundRow, ...]
    faults: tuple[FaultRow, ...]
    violations: tuple[Violation, ...]
    expected: Mapping[str, int]
    """The exits, log lines and outages that were by design, by the rule that they matched."""
    not_tested: Mapping[str, str]
    """Each gap, with the way to close it."""


def summarise(search: Search, seconds: float) -> Summary:
    """Return the summary of the cases that this search has played, without a campaign's earlier ones."""
    coverage = sum((run.coverage for run in search.undecided), search.coverage)
    violations = tuple(_violations(search))
    known = known_rounds(search.world.round_file)
    failed = (*search.stored, *search.smallest_trials().values())
    found = {(_only_round(trial), trial.finding.verdict) for trial in failed}
    tried = {(turn.name, turn.point) for turn in search.coverage.reached if turn.point}
    return Summary(
        system=search.space.system,
        verdict=search.verdict,
        why_unknown=search.result.why_too_little(search.space),
        seconds=round(seconds, 1),
        cases=dict(search.verdicts),
        undecided=count(search.total.unknown),
        why_undecided={run.folder.name: run.decisive.reason for run in search.undecided},
        interrupted=count(search.interrupted),
        acknowledged=coverage.acknowledged,
        points_tried=len(tried),
        points_seen=len({(it.round.name, point) for it in coverage.rounds for point in it.points}),
        longest_outage=coverage.longest_outage,
        time_shares={part: round(ms / coverage.milliseconds.total(), 2) for part, ms in coverage.milliseconds.items()},
        rounds=tuple(row for it in known.values() if (row := _row(it, coverage, found)).played),
        faults=tuple(FaultRow(kind, played, coverage.hit[kind]) for kind, played in coverage.played.most_common()),
        violations=violations,
        expected=dict(coverage.expected.most_common()),
        not_tested=_grouped([*_gaps(search, known.values()), *_skipped_checks(search)]),
    )


def _violations(search: Search) -> Iterator[Violation]:
    cases = {failure.finding.fingerprint: count(failure.seeds) for failure in search.result.failures}
    for kind, trial in sorted(search.smallest_trials().items(), key=lambda pair: pair[1].finding.verdict.rank):
        if kind and (run := trial.run):
            it, where = trial.finding, (str(run.stored.report), _round_of(trial), round(search.found_s.get(kind, 0), 1))
            yield Violation(
                it.verdict, str(it.fingerprint), cases.get(kind, 1), it.reason, it.notes + it.advice, *where
            )


def _only_round(trial: Trial) -> str:
    """Return the name of the trial's round, or "" if it played several. Only a round that fails alone gets credit."""
    names = {ended.round.name for ended in trial.run.coverage.rounds} if trial.run else set()
    return names.pop() if len(names) == 1 else ""


def _round_of(trial: Trial) -> str:
    if trial.run and shows_in_ending(trial.finding, trial.run.coverage.rounds):
        return "the ending"
    ended = trial.run and round_of(trial.finding, trial.run.coverage.rounds)
    return ended.round.name if ended else ""


def _row(known: Round, coverage: Coverage, violations: Collection[tuple[str, Verdict]]) -> RoundRow:
    played = [it for it in coverage.rounds if it.round.name == known.name]
    found = tuple(verdict for verdict in Verdict if (known.name, verdict) in violations)
    seconds = round(sum(it.at_s - it.since_s for it in played), 1)
    return RoundRow(
        round=known.name,
        played=len(played),
        completed=sum(not ended.missed for ended in played),
        reached=sum(turn.name == known.name for turn in coverage.reached),
        seconds=seconds,
        longest_gap_s=coverage.write_gaps_ms[known.name] / 1000,
        found=found,
        sources=known.sources,
    )


def _gaps(search: Search, rounds: Collection[Round]) -> Iterator[tuple[str, str]]:
    space, coverage, system = search.space, search.coverage, find_system(search.space.system)
    has_stopped = search.total.verdict is Verdict.INVALID and not search.campaign
    more = "continue past violations with --keep-going" if has_stopped else "raise --for"
    not_reached = f"no case with a verdict got there; {more}"

    def why_not(*needs: str) -> str:
        reasons = (why_unsupported_here(need, space.system) or system.why_unsupported(need) for need in needs)
        return next(filter(None, reasons), "left out by --faults" * bool(space.left_out & {*needs}))

    for kind in (kind for kind in FAULTS if kind not in NEVER_PLAYED and not coverage.hit[kind]):
        is_chosen = any(
            kind in it.needs or (it.name == "random_schedule" and kind != "damaged_files") for it in space.rounds
        )
        yield kind, why_not(kind) or coverage.misses.get(kind, not_reached if is_chosen else NOT_CHOSEN)
    yield from ((gap, why_not(need)) for need, gap in FEATURES.items() if why_not(need) and "put" not in space.without)
    udp = "delay, duplication and reordering of datagrams, " if system.udp_ports else ""
    yield f"{udp}duplication and reordering of messages within a TCP connection", "no live fault does that"
    missed = {turn.name: "" for turn in coverage.reached} | never_reached(coverage.results)
    chosen = {it.name: missed.get(it.name, not_reached) for it in space.rounds}
    for it in rounds:
        if why := chosen.get(it.name, why_not(it.name, it.family, *it.needs)):
            yield it.name, why
        elif it.name not in chosen:
            yield it.name if 2 * len(chosen) > len(rounds) else "all other rounds", NOT_CHOSEN
    others = {it.checks: it.name for it in reversed(supported_workloads(system)) if it.name not in space.workloads}
    yield from ((f"the workload {name}", "search again with --workload NAME") for name in others.values())
    if not (system.checksummed_files or coverage.hit["damaged_files"] or why_not("damaged_files")):
        yield "checksums", 'if the system detects damaged files, add checksummed_files = "*" to the description'
    if system.compacts_after(space.case_of(0).plan) is None:
        yield "compactions, perhaps", COMPACTIONS.advice
    if coverage.hit["power_loss"] and (space.disk or system.disk) != "posix":
        yield "missing syncs of folders", FOLDER_SYNCS.advice


def _skipped_checks(search: Search) -> Iterator[tuple[str, str]]:
    """Yield each check that a case with a verdict has skipped, with one reason and the number of such cases."""
    cases = counted(search.verdicts.total(), "case")
    for check, findings in search.skipped.items():
        if findings[0].rule != NOT_REACHED:  # The table of rounds counts those.
            reason = findings[0].reason.partition(";")[0]
            yield check, f"{reason} (in {len(findings)} of {cases})"


def _grouped(gaps: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Join the gaps that have the same advice."""
    by_advice: dict[str, list[str]] = {}
    for gap, advice in gaps:
        by_advice.setdefault(advice, []).append(gap)
    return {", ".join(dict.fromkeys(gaps)): advice for advice, gaps in by_advice.items()}
