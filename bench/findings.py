"""What was found, each bug once, in `runs/findings/`: only this module knows what that folder looks like.

    runs/findings/
        <check>[+<breach>][+<system>][+<flaw>][+live].json
                                  the smallest case that is known to show it, to be played like any other
        <the same name>.seen.json when it was seen, how often, by which program

Two findings are one if the same promise was broken in the same way (`bench.verdict.Fingerprint`) by nodes of one system
with the same flaw. Two flaws that break one promise are two bugs. The program is not asked for: with every line that
changes, a bug would be a new one, and none would ever be seen to be fixed.

What real processes broke is kept beside what was broken in virtual time: the smallest case for the one need not do for
the other, and is not to be had again to the byte.

A smaller case takes the place of the kept one, and a larger one does only if the kept one fails no more. Many processes
may keep what they find at once. Nothing of this is a run, so `runs --prune` leaves it alone.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

import filelock
import msgspec

from bench import cases, store
from bench.case import Case
from bench.manifest import Instant, code_digest, commit
from bench.search.reductions import size
from bench.search.trial import Violation, convicted, try_out
from bench.store import CASE, MANIFEST, UNSAFE_IN_NAME, StoredRun, write_whole
from bench.systems import OURS, short_name
from bench.telling import playing
from bench.verdict import Fingerprint, Sight, first_broken
from faults.errors import UserError

FOLDER = "findings"
SEEN = ".seen.json"


class Seen(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What is known of a finding besides its case."""

    fingerprint: Fingerprint
    words: str
    """How the kept case breaks the promise."""
    sight: Sight
    """How far the judges saw that convicted it."""
    world: str = "simulated"
    """In which it was broken."""
    times: int = 1
    """How often it was found."""
    first: Instant
    last: Instant
    code: str
    """A digest of the program whose nodes broke it last, and its commit."""
    commit: str | None = None


@dataclass(frozen=True)
class Kept:
    """A finding as it is kept."""

    file: Path
    """Of the case."""
    case: Case
    seen: Seen

    @property
    def again(self) -> str:
        """The command that repeats it."""
        return playing(self.file, self.seen.sight, *(["--world", "live"] if self.seen.world == "live" else []))


def keep(runs: Path, violation: Violation, sight: Sight, *, world: str = "simulated", again: bool = False) -> Kept:
    """Keep what was found. With `again` it counts as found once more, if it was there. Returns what is kept now. Raises
    UserError when that cannot be written; then what was there before still is."""
    now = datetime.now(UTC)
    seen = Seen(
        fingerprint=violation.fingerprint,
        words=violation.finding.reason,
        sight=sight,
        world=world,
        first=now,
        last=now,
        code=code_digest(),
        commit=commit(),
    )
    kept = Kept(runs / FOLDER / _name_of(violation, world), violation.case, seen)
    with writing(kept.file):
        kept.file.parent.mkdir(parents=True, exist_ok=True)
        with filelock.FileLock(kept.file.with_name(".lock")):
            if (before := _before(kept.file)) is not None:
                kept = _both(before, kept, again)
            write_whole(kept.file, kept.case.to_json())
            write_whole(kept.file.with_suffix(SEEN), msgspec.json.format(msgspec.json.encode(kept.seen)) + b"\n")
    return kept


def _before(file: Path) -> Kept | None:
    """What was kept there. What cannot be read is put aside, for whoever made it so."""
    try:
        return read(file) if is_kept(file) else None
    except UserError:
        file.replace(file.with_suffix(".unreadable"))
        return None


def _both(before: Kept, now: Kept, again: bool) -> Kept:
    """What is known of a finding that was kept before."""
    is_smaller = size(now.case) < size(before.case)
    small = now if is_smaller or recheck(before).state in (State.FIXED, State.FAILS_OTHERWISE) else before
    times = before.seen.times + again
    seen = msgspec.structs.replace(
        now.seen, words=small.seen.words, sight=small.seen.sight, times=times, first=before.seen.first
    )
    return Kept(now.file, small.case, seen)


def _name_of(violation: Violation, world: str) -> str:
    case = violation.case
    system = "" if case.system == OURS else short_name(case.system)
    parts = (*violation.fingerprint, system, case.flaw or "", "live" if world == "live" else "")
    return "+".join(UNSAFE_IN_NAME.sub("_", part) for part in parts if part) + ".json"


@contextmanager
def writing(file: Path) -> Iterator[None]:
    """Raises UserError for a full disk and the like."""
    try:
        yield
    except OSError as error:
        words = f"{file}: cannot be written ({error.strerror}); what was kept there before still is"
        raise UserError(words) from error


def is_kept(file: Path) -> bool:
    """Whether this is the case of a finding."""
    return _is_file(file) and file.with_suffix(SEEN).is_file()


def _is_file(path: str | Path) -> bool:
    return os.path.isfile(path)  # noqa: PTH113  Says no to a name that cannot be a path.


def read(file: Path) -> Kept:
    """The finding of this case file. Raises UserError."""
    seen = file.with_suffix(SEEN)
    try:
        return Kept(file, cases.load(file), msgspec.json.decode(seen.read_bytes(), type=Seen))
    except OSError as error:
        raise UserError(f"{seen}: {error.strerror}") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise UserError(f"{seen}: {error}") from error


def names_file(name: str) -> bool:
    """Whether this is a file, or would be the file of a case, and not the name of a run."""
    return _is_file(name) or name.endswith(".json") or (name.startswith("/") and not os.path.isdir(name))  # noqa: PTH112


class Known(NamedTuple):
    """A case, and what is known of it."""

    case: Case
    file: Path
    """In which it stands."""
    sight: Sight | None
    """How far its judges saw; None for a case that nobody is known to have judged."""
    said: Fingerprint | None = None
    """Which promise it broke."""
    run: StoredRun | None = None
    """That played it."""

    def on(self, system: str | None) -> Known:
        """The same for another system, if one is named."""
        return self._replace(case=self.case.on(system))

    def judged_by(self, asked: Sight | None) -> Sight:
        """How far judges see now: as far as is asked for, or as they did. A case that nobody is known to have judged is
        played for that: those judge it who judge real processes, if they see what it breaks. Virtual time, where it
        is played, has no other system than ours."""
        if (known := asked or self.sight) is not None:
            return known
        if self.case.system != OURS:
            return Sight.OUTSIDE
        seen = convicted(self.case)
        return seen[0] if seen is not None else Sight.CORE


def known(runs: Path, name: str) -> Known:
    """What is meant by the file of a case, by a finding's, or by a run as `store.find` knows it. Raises UserError."""
    # What is known of a finding lies beside its case, and a shell completes to either.
    file = Path(name.removesuffix(SEEN) + ".json" if name.endswith(SEEN) else name)
    if is_kept(file):
        kept = read(file)
        return Known(kept.case, file, kept.seen.sight, kept.seen.fingerprint)
    is_of_run = file.name == CASE and (file.parent / MANIFEST).exists()
    if not is_of_run and names_file(name):
        return Known(cases.load(file), file, None)
    run = store.read(file.parent) if is_of_run else store.find(runs, name)
    case, said = run.case(), run.findings()
    if case is None:
        raise UserError(f"{run.id} played no case: {run.manifest.kind} {run.manifest.name}")
    cases.load(run.folder / CASE)
    broken = first_broken(said.all) if said is not None else None
    # Nobody reads the core of a real process.
    usual = Sight.TRACES if run.manifest.world == "live" and run.manifest.sight is Sight.CORE else run.manifest.sight
    return Known(case, run.folder / CASE, usual, broken.fingerprint if broken is not None else None, run)


class Listing(NamedTuple):
    kept: tuple[Kept, ...]
    """What was seen last comes first."""
    unreadable: tuple[UserError | UserError, ...]
    """Why others are not listed."""


def kept_in(runs: Path) -> Listing:
    """The findings that are kept there."""
    kept: list[Kept] = []
    unreadable: list[UserError | UserError] = []
    for seen in sorted((runs / FOLDER).glob(f"*{SEEN}")):
        try:
            kept.append(read(seen.with_name(seen.name.removesuffix(SEEN) + ".json")))
        except UserError as error:
            unreadable.append(error)
    return Listing(tuple(sorted(kept, key=lambda one: one.seen.last, reverse=True)), tuple(unreadable))


class State(StrEnum):
    STILL_FAILS = "still fails"
    FAILS_OTHERWISE = "fails otherwise"
    FIXED = "fixed"
    NOT_TRIED = "not tried"
    """It was broken by real processes, which do so or not: `replay` counts."""


class Recheck(NamedTuple):
    """What comes of a kept case now."""

    state: State
    violation: Violation | None = None


def recheck(kept: Kept) -> Recheck:
    """Play the kept case again, if it was broken in virtual time."""
    if kept.seen.world == "live":
        return Recheck(State.NOT_TRIED)
    violation = try_out(kept.case, kept.seen.sight).violation
    if violation is None:
        return Recheck(State.FIXED)
    is_same = violation.fingerprint == kept.seen.fingerprint
    return Recheck(State.STILL_FAILS if is_same else State.FAILS_OTHERWISE, violation)
