"""The attempts of a system's earlier searches, across its builds, so that the next search runs other rounds.

    runs/search-memory.json

The memory only orders the work, and estimates its duration. No verdict depends on it, so a missing, damaged or foreign
file is an empty memory. The file is data. It names a system by a hash, because the system's options may have a secret.
"""

from __future__ import annotations

import contextlib
import hashlib
import statistics
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec.structs import replace

from bench.core.coverage import RoundResult
from bench.core.files import MIB, read_at_most
from bench.core.secrets import Secrets
from bench.runs import store
from bench.runs.private_files import write_atomically
from bench.scenarios.rounds import SWEEPS
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.unpatched import time

FILE = "search-memory.json"
MAX_BYTES = 8 * MIB
MAX_SYSTEMS = 10
MAX_ENTRIES = 4000
"""The limits of one file and of one system. Those with the oldest attempts are dropped."""
MAX_DURATIONS = 5
"""The number of recent passing runs whose median is a round's duration."""

Seconds = Annotated[float, msgspec.Meta(ge=0, le=86_400)]


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """The attempts of one round, one pair of a round and a modifier, or one step of a sweep."""

    attempted_at: Annotated[int, msgspec.Meta(ge=0)] = 0
    """The start of the last search that attempted it, in seconds since the epoch. 0 if none has."""
    passed_s: tuple[Seconds, ...] = ()
    """The durations of its latest runs that completed."""
    incomplete_s: Seconds = 0.0
    """The duration of its last run, if none has completed."""
    has_met_precondition: bool = False


NEVER = Entry()


class Memory(msgspec.Struct, frozen=True):
    """The attempts on one system."""

    entries: dict[str, Entry] = {}
    """The attempts by a round's name, by `PlannedRound.pair`, or for a step by the text of its `PlannedRound`."""
    steps: dict[str, tuple[str, ...]] = {}
    """The steps of each activity, by the family of its sweeps. Listing them anew would take much of a short search."""

    def __getitem__(self, name: str) -> Entry:
        return self.entries.get(name, NEVER)

    @property
    def attempted_at(self) -> int:
        return max((entry.attempted_at for entry in self.entries.values()), default=0)

    def duration_s(self, name: str) -> float | None:
        """Return the median duration of the entry's passing runs, or else that of its last run, or None without any."""
        entry = self[name]
        return statistics.median(entry.passed_s) if entry.passed_s else entry.incomplete_s or None

    def with_rounds(self, results: Iterable[RoundResult], began_at: int = 0) -> Memory:
        """Return a copy that includes these runs of rounds, from the search that `began_at`."""
        entries = dict(self.entries)
        for result in results:
            ended = result.ended
            planned = ended.round
            seconds = round(ended.at_s - ended.since_s, 1)
            variation = str(planned) if planned.name in SWEEPS else planned.pair
            for name in {planned.name, variation}:
                entry = entries.get(name, NEVER)
                has_met = entry.has_met_precondition or not result.unmet_precondition
                entry = replace(entry, attempted_at=began_at, has_met_precondition=has_met)
                is_own_duration = name == variation or not planned.modifier
                if is_own_duration and not ended.missed:
                    entry = replace(entry, passed_s=(*entry.passed_s, seconds)[-MAX_DURATIONS:], incomplete_s=0.0)
                elif is_own_duration and not (entry.passed_s or ended.stopped_at_violation):
                    entry = replace(entry, incomplete_s=seconds)
                entries[name] = entry
        return replace(self, entries=entries)


class _File(msgspec.Struct, frozen=True, tag_field="version", tag=1):
    systems: dict[str, Memory] = {}


def load(runs: Path, system: SystemSpec) -> Memory:
    """Return the memory of this system in the folder of runs."""
    memory = _read(runs).get(_key(system), Memory())
    now = int(time.time())  # An attempt in the future would never be due.
    entries = {
        name: replace(entry, attempted_at=min(entry.attempted_at, now)) for name, entry in memory.entries.items()
    }
    sweeps = {sweep.family: sweep for sweep in SWEEPS.values()}
    steps = {
        family: listed
        for family, listed in memory.steps.items()
        if family in sweeps and all(map(sweeps[family].is_step, listed))
    }
    return Memory(entries, steps)


def save(runs: Path, system: SystemSpec, memory: Memory, given: Iterable[str] = ()) -> None:
    """Replace this system's memory in the folder of runs, atomically, without the `given` secrets. Raises OSError."""
    secrets = Secrets(given)

    def is_public(text: str) -> bool:  # A step has the name of a node's file.
        return not secrets.within(text.encode(errors="replace"))

    newest_first = sorted(filter(is_public, memory.entries), key=lambda name: -memory[name].attempted_at)
    own = Memory(
        {name: memory[name] for name in newest_first[:MAX_ENTRIES]},
        {family: listed for family, listed in memory.steps.items() if all(map(is_public, listed))},
    )
    others = {key: other for key, other in _read(runs).items() if key != _key(system)}
    recent = sorted(others, key=lambda key: -others[key].attempted_at)[: MAX_SYSTEMS - 1]
    systems = {_key(system): own} | {key: others[key] for key in recent}
    write_atomically(runs / FILE, msgspec.json.encode(_File(systems), order="deterministic") + b"\n", secrets)


def _read(runs: Path) -> Mapping[str, Memory]:
    with contextlib.suppress(OSError, UserError, *store.DECODE_ERRORS):
        return msgspec.json.decode(read_at_most(runs / FILE, MAX_BYTES), type=_File).systems
    return {}


def _key(system: SystemSpec) -> str:
    """Return a name that depends on neither the system's folder, nor its release, nor the path of a build."""
    return hashlib.blake2b(system.title(version="any").encode(errors="replace"), digest_size=4).hexdigest()
