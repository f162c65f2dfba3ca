"""Campaigns: searches that continue past violations, and that can be interrupted, split and merged.

    runs/campaigns/<digest of the sources and options>/
        campaign.json            the seeds that are done, and each violation's seeds and smallest case
        <violation>.case.json    that case alone, for `replay` and pytest

Merging takes unions and minimums, so results may overlap, repeat, and arrive in any order.
"""

from __future__ import annotations

import hashlib
from functools import reduce
from operator import or_
from pathlib import Path

import msgspec
from filelock import FileLock

from bench.core.seeds import Ranges, difference, union
from bench.runs import store
from bench.search.cases import SearchSpace
from bench.search.explore import Exploration, Failure
from bench.systems import BUILT_IN
from faults.errors import UserError

FILE = "campaign.json"


class Campaign(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    code: str
    """The digest of the sources."""
    search: SearchSpace
    requested: Ranges
    """The seeds of all shards."""
    result: Exploration = Exploration()
    reported: Ranges = ()
    """The seeds of the shards that ended with at least one seed done."""

    def __post_init__(self) -> None:
        if not all(0 <= first <= last for first, last in (*self.requested, *self.result.seeds, *self.reported)):
            raise ValueError("a range of seeds is invalid")
        # `explore` replays the stored cases, which `runs merge` may have taken from anybody.
        if any(failure.case.system != BUILT_IN for failure in self.result.failures):
            raise ValueError("a case names another system than the bundled node")

    @property
    def id(self) -> str:
        identity = msgspec.json.encode((self.code, self.search), order="deterministic")
        return hashlib.blake2b(identity, digest_size=6).hexdigest()

    @property
    def unreported(self) -> Ranges:
        """The seeds that are missing because their shard never reported, and not because it ran out of time."""
        return difference(self.requested, union(self.reported, self.result.seeds))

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
            # Times are not stored, because overlapping results would count them twice.
            result = Exploration(total.seeds, total.failures)
            requested, reported = union(stored.requested, self.requested), union(stored.reported, self.reported)
            merged = Campaign(self.code, self.search, requested, result, reported)
            for failure in result.failures:
                store.write_atomically(self.case_file(runs, failure), failure.case.to_json())
            store.write_atomically(file, msgspec.json.encode(merged, order="deterministic") + b"\n")
        return merged


def read(file: Path) -> Campaign:
    """Return the campaign in this file. Raises UserError and OSError."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=Campaign)
    except store.DECODE_ERRORS as error:
        raise UserError(f"cannot read {file}: {error}; delete it to run its seeds again") from error


def find(folder: Path) -> list[Campaign]:
    """Return the campaigns anywhere under the folder. Raises UserError if there is none."""
    if campaigns := [read(file) for file in sorted(folder.rglob(FILE))]:
        return campaigns
    raise UserError(f"there is no {FILE} under {folder}; name the runs folder of `explore --shard`")
