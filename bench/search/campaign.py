"""The results of searches, and campaigns: searches that continue past violations, and can be resumed, split and merged.

    runs/campaigns/<digest of the sources, the system and the options>/
        campaign.json            the seeds that are done, and each violation's seeds and smallest case
        <violation>.case.json    that case alone, for `replay` and pytest

Merging takes unions and minimums, so results may overlap, repeat, and arrive in any order. The files are data: the
system that they name is only printed, and a search runs their cases on the system of its own command line.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import reduce
from operator import or_
from pathlib import Path

import msgspec
from filelock import FileLock
from msgspec.structs import replace

from bench.core.case import Case
from bench.core.coverage import Coverage
from bench.core.verdict import Finding, Verdict, worst
from bench.runs import store
from bench.search.cases import SearchSpace
from bench.search.reductions import size
from bench.search.seeds import Ranges, count, difference, union
from bench.search.trial import Trial
from faults.errors import UserError
from faults.phrases import listed

FILE = "campaign.json"
BASIC_FAULTS, MIN_ROUNDS = ("crash", "pause", "cut", "power_loss"), 10
"""The faults that must have hit, and the different rounds that must have reached their state, for a live VALID."""


class Failure(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The seeds that share one kind of violation, and the smallest case with it."""

    seeds: Ranges
    case: Case
    finding: Finding
    is_shrunk: bool = False

    def __or__(self, other: Failure) -> Failure:
        smaller = min(self, other, key=lambda failure: (size(failure.case), not failure.is_shrunk, failure.case.seed))
        return replace(smaller, seeds=union(self.seeds, other.seeds))


class Exploration(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The result of running some seeds. `|` merges two results, in either order."""

    seeds: Ranges = ()
    """The seeds that are done: VALID, or with a violation."""
    failures: tuple[Failure, ...] = ()
    """One per fingerprint."""
    unknown: Ranges = ()
    """The seeds that ran without a verdict. A campaign tries them again when it resumes."""
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    hit: tuple[str, ...] = ()
    """The kinds of faults that have hit, and the rounds that reached their state, in the live cases that are done."""

    @classmethod
    def of(cls, trials: Iterable[Trial]) -> Exploration:
        total = cls()
        for trial in trials:
            seed = ((trial.case.seed, trial.case.seed),)
            failures = tuple(Failure(seed, trial.case, kind.finding) for kind in trial.by_kind())
            coverage = trial.run.coverage if trial.run else Coverage()
            hit = (*coverage.hit, *(f"round {turn.name}" for turn in coverage.reached))
            total |= (
                cls(seed, failures, (), trial.virtual_s, trial.cpu_s, hit) if trial.is_decided else cls(unknown=seed)
            )
        return total

    @property
    def verdict(self) -> Verdict:
        return worst([*(it.finding.verdict for it in self.failures), Verdict.VALID if self.seeds else Verdict.UNKNOWN])

    def why_too_little(self, space: SearchSpace) -> str:
        """Return why the system has been tested too little to be VALID, or "" if that is not so."""
        if self.failures:
            return ""
        if 3 * count(self.unknown) > count(self.seeds):
            return "too little was tested: more than a quarter of the cases have no verdict"
        needs = {need for it in space.rounds for need in it.needs}
        if missing := [kind.replace("_", " ") for kind in BASIC_FAULTS if kind in needs and kind not in self.hit]:
            return f"too little was tested: no {listed(missing, 'or')} has hit; search for longer"
        enough = min(MIN_ROUNDS, (len(space.rounds) + 1) // 2)
        if sum(f"round {it.name}" in self.hit for it in space.rounds) < enough:
            advice = 'search for longer, or see "not tested"'
            return f"too little was tested: VALID takes {enough} rounds that reach their state; {advice}"
        return ""

    @property
    def speed(self) -> int:
        """Virtual time per CPU time."""
        return round(self.virtual_s / self.cpu_s)

    def __or__(self, other: Exploration) -> Exploration:
        by_fingerprint = {failure.finding.fingerprint: failure for failure in self.failures}
        for failure in other.failures:
            key = failure.finding.fingerprint
            by_fingerprint[key] = by_fingerprint.get(key, failure) | failure
        seeds = union(self.seeds, other.seeds)
        return Exploration(
            seeds,
            tuple(failure for _, failure in sorted(by_fingerprint.items())),
            difference(union(self.unknown, other.unknown), seeds),
            self.virtual_s + other.virtual_s,
            self.cpu_s + other.cpu_s,
            tuple(sorted({*self.hit, *other.hit})),
        )


class Campaign(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    code: str
    """The digest of the sources."""
    system: str
    """The digest of the system (`bench.systems.bundle`), which is the same wherever its description is."""
    search: SearchSpace
    requested: Ranges
    """The seeds of all shards."""
    result: Exploration = Exploration()
    reported: Ranges = ()
    """The seeds of the shards that ended with at least one seed done."""

    def __post_init__(self) -> None:
        ranges = (*self.requested, *self.result.seeds, *self.result.unknown, *self.reported)
        if not all(0 <= first <= last for first, last in ranges):
            raise ValueError("a range of seeds is invalid")
        if any(failure.case.system != self.search.system for failure in self.result.failures):
            raise ValueError("a case names another system than its campaign")

    @property
    def id(self) -> str:
        identity = msgspec.json.encode((self.code, self.search._replace(system=self.system)), order="deterministic")
        return hashlib.blake2b(identity, digest_size=6).hexdigest()

    @property
    def not_run(self) -> Ranges:
        return difference(self.requested, union(self.result.seeds, self.result.unknown))

    @property
    def unreported(self) -> Ranges:
        """The seeds that are missing because their shard never reported, and not because it ran out of time."""
        return difference(self.requested, union(self.reported, self.result.seeds))

    def verdict(self, *, merged: bool = False) -> Verdict:
        """Return the verdict. Only a merge answers for all shards."""
        has_gaps = (merged and self.unreported) or self.result.why_too_little(self.search)
        return worst([self.result.verdict, Verdict.UNKNOWN if has_gaps else Verdict.VALID])

    def folder(self, runs: Path) -> Path:
        return runs.absolute() / "campaigns" / self.id

    def case_file(self, runs: Path, failure: Failure) -> Path:
        name = "-".join(filter(None, failure.finding.fingerprint))
        return self.folder(runs) / f"{store.UNSAFE_IN_NAME.sub('_', name)}.case.json"

    def save(self, runs: Path, *more: Exploration) -> Campaign:
        """Merge this campaign and `more` into the stored one, and return that. Raises UserError and OSError.

        Several processes may save to one folder at once.
        """
        file = self.folder(runs) / FILE
        file.parent.mkdir(parents=True, exist_ok=True)
        with FileLock(file.with_name(".lock")):
            stored = read(file) if file.exists() else self
            total = reduce(or_, more, stored.result | self.result)
            # Other shards may have had the description elsewhere.
            failures = tuple(replace(failure, case=failure.case.on(self.search.system)) for failure in total.failures)
            # Times are not stored, because overlapping results would count them twice.
            result = Exploration(total.seeds, failures, total.unknown, hit=total.hit)
            requested, reported = union(stored.requested, self.requested), union(stored.reported, self.reported)
            merged = replace(self, requested=requested, result=result, reported=reported)
            for failure in failures:
                store.write_atomically(self.case_file(runs, failure), failure.case.to_json())
            store.write_atomically(file, msgspec.json.encode(merged, order="deterministic") + b"\n")
        return merged


def read(file: Path) -> Campaign:
    """Return the campaign in this file. Raises UserError and OSError."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=Campaign)
    except store.DECODE_ERRORS as error:
        raise UserError(f"cannot read {file}: {error}; delete it to run its seeds again") from error


def merge(folders: Iterable[Path], runs: Path) -> list[Campaign]:
    """Merge the campaigns anywhere under the folders into `runs`, and return them. Raises UserError and OSError."""
    shards: list[Campaign] = []
    for folder in folders:
        if not (files := sorted(folder.rglob(FILE))):
            raise UserError(f"there is no {FILE} under {folder}; name the runs folder of `explore --shard`")
        shards += map(read, files)
    return list({shard.id: shard.save(runs) for shard in shards}.values())
