"""The result of a search, with its verdict. It is stored, so that a search can be resumed.

    runs/searches/<digest of the sources, the system, the rounds, the options and the seeds>/
        search.json              the seeds that are done, and each violation's seeds and smallest case
        <violation>.case.json    that case alone, for `replay` and pytest

The files are data: a resumed search runs their cases on the system of its own command line, whichever they name.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import math
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from pathlib import Path

import msgspec

from bench.core.build import Build
from bench.core.case import Case, PlannedRound
from bench.core.files import MAX_JSON_BYTES, read_at_most
from bench.core.schedule import Schedule
from bench.core.secrets import Secrets
from bench.core.verdict import Verdict, worst
from bench.core.violation import finding_of, is_covered
from bench.replays.known import KnownFinding
from bench.runs import store
from bench.runs.private_files import write_atomically
from bench.search.case_result import CaseResult
from bench.search.cases import SearchSpace
from bench.search.progress import CaseAttempt
from bench.search.round_totals import RoundTotals, with_case
from bench.search.seeds import Ranges, count, difference, ranges_of, union
from bench.search.selection import modifiers_of
from bench.search.shrink import size
from bench.search.sweeps import SweptSteps
from bench.systems.spec import DEFAULT_SYSTEM
from faults.errors import UserError
from faults.kinds import KINDS
from faults.phrases import counted, listed

FILE = "search.json"
BASIC_FAULTS = tuple(name for name, kind in KINDS.items() if kind.is_basic)
"""The faults that must take effect for a VALID verdict, if the chosen rounds include them."""
MIN_ROUNDS = 10
"""VALID requires this many distinct rounds, or half of the chosen ones, to meet their precondition."""
MAX_NAME_LENGTH = 200
"""The limit for a violation's name in its file's name, which Linux limits to 255 bytes."""


class SearchResult(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """The seeds of a search and their results. Failures are grouped by `CaseResult.signature`."""

    code: str
    """The digest of the bench's sources."""
    system: str
    """The system's `SystemSpec.digest`, which is the same wherever its system config is."""
    own_rounds: str = ""
    """The digest of the user's file of rounds, and of the files that it mentions."""
    space: SearchSpace
    seeds: Ranges

    done: Ranges = ()
    """The seeds that are VALID or have a violation."""
    unknown: Ranges = ()
    """The seeds that are neither VALID nor have a violation. A resumed search tries them again."""
    violated: Ranges = ()
    """The seeds that reported a violation which their final checks did not confirm. No later pass removes them."""
    error: str = ""
    """The seed and the reason of the first ERROR. No later pass removes it, because a failure need not recur."""
    failures: dict[str, CaseResult] = {}
    """The smallest case of each failure signature."""
    failing_seeds: dict[str, Ranges] = {}
    ignored: tuple[str, ...] = ()
    """The signatures passed to --ignore. They appear in `failures`, but do not affect the verdict."""
    known: frozenset[str] = frozenset()
    """The `known_key` of each known finding. Its failures have that key in place of a signature, and no verdict."""
    faults_hit: frozenset[str] = frozenset()
    """The kinds of faults that took effect in finished cases."""
    preconditions_met: frozenset[str] = frozenset()
    """The rounds that have met their precondition in finished cases."""
    rounds_run: dict[str, tuple[int, float]] = {}
    """(Run count, total seconds) of each round in finished cases. After --resume, the least run rounds come first."""
    swept: SweptSteps = msgspec.field(default_factory=SweptSteps)
    """The steps of the sweeps in finished cases."""
    round_totals: dict[str, RoundTotals] = {}
    """The figures of each round for the summary. Unlike `rounds_run`, they include the cases without a verdict."""
    longest_outage: tuple[float, str] = (0.0, "")
    """The `Coverage.longest_outage` of the same cases."""

    def __post_init__(self) -> None:
        ranges: tuple[Ranges, ...] = (self.seeds, self.done, self.unknown, self.violated)
        ranges += tuple(self.failing_seeds.values())
        if not all(0 <= first <= last for first, last in itertools.chain(*ranges)):
            raise ValueError("a range of seeds is invalid")
        if self.failures.keys() != self.failing_seeds.keys() or not all(self.failing_seeds.values()):
            raise ValueError("a violation lacks its seeds or its case")
        if any(failure.case.system != str(self.space.system) for failure in self.failures.values()):
            raise ValueError("a case names another system than its search")
        if any(isinstance(failure.case.body, Schedule) for failure in self.failures.values()):
            raise ValueError("a case has a schedule, which no search generates")

    # The verdict

    @property
    def verdict(self) -> Verdict:
        """The worst violation, or else ERROR. Without either, VALID if enough was tested, else UNKNOWN."""
        if self.signatures:
            return worst(self.failures[signature].result.verdict for signature in self.signatures)
        if self.error or self.violated:
            return Verdict.ERROR
        return Verdict.UNKNOWN if self.reason else Verdict.VALID

    @property
    def reason(self) -> str:
        """Why the verdict is ERROR or UNKNOWN, or which seed had an unconfirmed violation. Otherwise ""."""
        if self.violated:
            seed, _ = self.violated[0]
            problem = f"the case of seed {seed} had a violation that no final check has confirmed"
            return f"{problem}; search again with --seeds {seed}-{seed} --keep-all"
        if self.signatures:
            return ""
        if self.error:
            return self.error
        if self.lacks_verdicts:
            return "too little was tested: more than a quarter of the cases have no verdict"
        if not self.done:
            return f"too little was tested: no case has finished; {self.continuation_advice}"
        rounds = self.space.rounds
        needs = {need for spec in rounds for need in spec.needs}
        missing = [fault.replace("_", " ") for fault in BASIC_FAULTS if fault in needs - self.faults_hit]
        if missing:
            problem = f"no {listed(missing, 'or')} has hit a node in a finished case"
            return f"too little was tested: {problem}; {self.continuation_advice}"
        rounds = tuple(spec for spec in rounds if not spec.is_sweep) or rounds  # One step is no whole round.
        enough = min(MIN_ROUNDS, (len(rounds) + 1) // 2)
        met = sum(spec.name in self.preconditions_met for spec in rounds)
        if met < enough:
            problem = f"only {counted(met, 'different round')} met the precondition, and {enough} are needed"
            return f"too little was tested: {problem}; {self.continuation_advice}"
        return ""

    @property
    def lacks_verdicts(self) -> bool:
        return 4 * count(self.unknown) > count(self.done) + count(self.unknown)

    @property
    def continuation_advice(self) -> str:
        """The advice for a longer search, such as "continue with --resume --for 10m"."""
        limit = f"--for {self._minutes_for_the_rest()}m"
        if difference(self.seeds, self.done):
            return f"continue with --resume {limit}"
        return f"search again with --seeds {10 * count(self.seeds)} {limit}"

    def _minutes_for_the_rest(self) -> int:
        """Estimate the minutes needed to run each remaining round once, rounded up to a multiple of ten."""
        executions = sum(self.rounds_run.get(spec.name, (0,))[0] for spec in self.space.rounds)
        spent_s = sum(seconds for _, seconds in self.rounds_run.values())
        not_run = sum(spec.name not in self.rounds_run for spec in self.space.rounds)
        minutes = not_run * spent_s / max(executions, 1) / 60
        return 10 * max(1, math.ceil(minutes / 10))

    def count_pairs(self) -> tuple[int, int]:
        """Return how many round-modifier pairs have run, and how many are possible."""
        space = self.space
        pairs = [
            PlannedRound(spec.name, modifier=name).pair
            for spec in space.rounds
            for name in modifiers_of(spec, space.modifiers)
        ]
        return sum(pair in self.rounds_run for pair in pairs), len(pairs)

    @property
    def not_run(self) -> Ranges:
        return difference(self.seeds, union(self.done, self.unknown))

    @property
    def signatures(self) -> list[str]:
        """The failure signatures that are neither known nor ignored, the worst first."""
        signatures = (name for name in self.failures if name not in self.known and not is_covered(name, self.ignored))
        return sorted(signatures, key=lambda signature: (self.failures[signature].result.verdict.rank, signature))

    def ignored_cases(self) -> dict[str, int]:
        """Return the number of cases that each ignored failure signature has covered, even if 0."""
        covered: dict[str, Ranges] = dict.fromkeys(self.ignored, ())
        for ignored in covered:
            for signature, seeds in self.failing_seeds.items():
                if is_covered(signature, [ignored]):
                    covered[ignored] = union(covered[ignored], seeds)
        return {ignored: count(seeds) for ignored, seeds in covered.items()}

    def describe_ignored(self) -> list[str]:
        """Return a line for each ignored signature, with the others that it has covered: they may be other bugs."""
        lines = []
        for ignored, cases in self.ignored_cases().items():
            others = [name for name in self.failing_seeds if name != ignored and is_covered(name, [ignored])]
            including = f"; this includes {listed(others)}" if others else ""
            lines.append(f"ignored, in {counted(cases, 'case')}: {ignored}{including}")
        return lines

    # Updates

    def add(self, result: CaseResult, announced: Collection[str] = (), known: Sequence[KnownFinding] = ()) -> None:
        """Count a finished case. A signature that was `announced` stays its own finding, so that it gets a report."""
        seed = ranges_of([result.case.seed])
        if result.error and not self.error:
            self.error = f"in the case of seed {result.case.seed}: {result.error.reason}"
        self.round_totals = with_case(self.round_totals, result)
        self.longest_outage = max(self.longest_outage, result.coverage.longest_outage)
        if not result.is_decided:
            self.unknown = difference(union(self.unknown, seed), self.done)
            return
        for failure in result.by_signature():
            signature = failure.signature
            if finding := failure.known_as(known):
                signature = known_key(finding)
            elif signature not in announced and not is_covered(signature, self.ignored):
                signature = finding_of(signature, self.failures)
            self.add_failure(signature, failure, seed)
        self.faults_hit |= set(result.coverage.hit)
        self.preconditions_met |= {planned.name for planned in result.coverage.preconditions_met}
        self.swept = self.swept.with_rounds(result.coverage.rounds, self.space.rounds)
        sweeps = {spec.name for spec in self.space.sweeps}
        for ended in result.coverage.rounds:
            executions, seconds = self.rounds_run.get(ended.round.name, (0, 0.0))
            self.rounds_run[ended.round.name] = (executions + 1, seconds + ended.at_s - ended.since_s)
            variation = str(ended.round) if ended.round.name in sweeps else ended.round.pair
            if variation != ended.round.name:
                executions, _ = self.rounds_run.get(variation, (0, 0.0))
                self.rounds_run[variation] = (executions + 1, 0.0)
        self.done = union(self.done, seed)  # Last, so that Ctrl-C cannot leave a seed done without its violation.
        self.unknown = difference(self.unknown, self.done)

    def add_failure(self, signature: str, failure: CaseResult, seeds: Ranges) -> None:
        """Count the seeds under this signature, and keep the failure if it is the smallest that has that very one."""
        candidates = [self.failures.get(signature, failure)]
        if signature == failure.signature:
            candidates.append(failure)
        smallest = min(candidates, key=lambda failed: (size(failed.case), not failed.is_shrunk, failed.case.seed))
        self.failing_seeds[signature] = union(self.failing_seeds.get(signature, ()), seeds)
        self.failures[signature] = smallest

    def with_attempts(self, attempts: Iterable[CaseAttempt], build_of: Callable[[Case], Build | None]) -> SearchResult:
        """Return a copy that adds the violations which cases reported mid-run, but which their final results lack."""
        total = msgspec.structs.replace(self, failures=dict(self.failures), failing_seeds=dict(self.failing_seeds))
        for attempt in attempts:
            if attempt.is_inconclusive:
                total.violated = union(total.violated, ranges_of([attempt.events[0].seed]))
            for event in attempt.lost_violations:
                failure = CaseResult.of_event(self.space.case_of(event.seed), event, self.ignored)
                failure = replace(failure, case=failure.case.failed_on(build_of(failure.case)))
                signature = failure.signature
                total.failing_seeds[signature] = union(total.failing_seeds.get(signature, ()), ranges_of([event.seed]))
                total.failures.setdefault(signature, failure)  # A finished case has more evidence.
        return total

    def resumed_from(self, earlier: SearchResult, known: Sequence[KnownFinding] = ()) -> SearchResult:
        """Return the `earlier` result for --resume to continue, with this command's system path, --ignore and --known.

        A finding may have been marked since, or may have lost its mark. One that had several cases stays new, because
        only one of them is stored, and the others may have had another cause.
        """
        resumed = msgspec.structs.replace(
            earlier, space=self.space, failures={}, failing_seeds={}, ignored=self.ignored, known=self.known
        )
        system = str(self.space.system)  # The earlier command may have had the system config elsewhere.
        for name, failure in earlier.failures.items():
            signature = failure.signature if name in earlier.known else name
            finding = failure.known_as(known)
            if finding and (known_key(finding) == name or count(earlier.failing_seeds[name]) == 1):
                signature = known_key(finding)
            resumed.add_failure(signature, replace(failure, case=failure.case.on(system)), earlier.failing_seeds[name])
        return resumed

    # Storage

    @property
    def id(self) -> str:
        values = (self.code, self.system, self.own_rounds, self.space._replace(system=DEFAULT_SYSTEM), self.seeds)
        return hashlib.blake2b(msgspec.json.encode(values, order="deterministic"), digest_size=6).hexdigest()

    def file(self, runs: Path) -> Path:
        return runs.absolute() / "searches" / self.id / FILE

    def case_file(self, runs: Path, signature: str) -> Path:
        name = signature.replace(" (", "-").removesuffix(")")[:MAX_NAME_LENGTH]
        return self.file(runs).with_name(f"{store.UNSAFE_IN_NAME.sub('_', name)}.case.json")

    def save(self, runs: Path) -> None:
        """Replace the stored result of this search. Raises OSError."""
        file = self.file(runs)
        file.parent.mkdir(parents=True, exist_ok=True)
        secrets = Secrets(self.space.system.secrets)
        failures = {}
        for signature, failure in self.failures.items():
            write_atomically(self.case_file(runs, signature), failure.case.to_json(), secrets)
            failures[signature] = failure.without_run()
        failing_seeds = {signature: self.failing_seeds[signature] for signature in failures}
        stored = msgspec.structs.replace(self, failures=failures, failing_seeds=failing_seeds)
        write_atomically(file, msgspec.json.encode(stored, order="deterministic") + b"\n", secrets)


def known_key(finding: KnownFinding) -> str:
    return f"known as {finding.name}"


class _Seeds(msgspec.Struct):
    seeds: Ranges


def last_seeds(search: SearchResult, runs: Path) -> Ranges:
    """Return the seeds of the newest stored search that differs from `search` in nothing else, or () for none."""
    files = search.file(runs).parent.parent.glob(f"*/{FILE}")
    for file in sorted(files, key=lambda file: file.stat().st_mtime, reverse=True):
        with contextlib.suppress(OSError, UserError, *store.DECODE_ERRORS):
            seeds = msgspec.json.decode(read_at_most(file, MAX_JSON_BYTES), type=_Seeds).seeds
            if msgspec.structs.replace(search, seeds=seeds).id == file.parent.name:
                return seeds
    return ()


def read(file: Path) -> SearchResult:
    """Return the search result in this file. Raises OSError, and UserError if the file is damaged."""
    try:
        return msgspec.json.decode(read_at_most(file, MAX_JSON_BYTES), type=SearchResult)
    except store.DECODE_ERRORS as error:
        raise UserError(f"cannot read {file}: {error}; delete it, and run its seeds again") from error
