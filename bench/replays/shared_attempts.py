"""The attempts of a test's replay, which several processes run side by side."""

import contextlib
import fcntl
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from bench.core.verdict import CheckResult, Verdict
from bench.replays.failed_test import store_failure
from bench.replays.records import Attempt
from bench.replays.reproduction import Reproduction
from bench.runs.checking import OUTCOME
from faults.errors import UserError


class _Event(msgspec.Struct, tag=True):
    """The start of an attempt, or its result."""

    number: int
    attempt: Attempt | None = None
    has_ended: bool = False


class _Note(msgspec.Struct, tag=True):
    """A written file or an interruption outside the result of an attempt."""

    written: tuple[str, ...] = ()
    interrupted_after_s: float | None = None


class SharedAttempts:
    """The attempts of all processes of one replay, as a log in `folder`.

    Each process adds all of them to its own `reproduction`. After each, what is known so far is stored in the folder
    `failed_run`, so that an interruption loses nothing.
    """

    def __init__(self, folder: Path, reproduction: Reproduction, failed_run: Path) -> None:
        self._folder = folder
        self._reproduction = reproduction
        self._failed_run = failed_run
        self._stored = reproduction.failure
        self._decoder = msgspec.json.Decoder(_Event | _Note)
        self._read_bytes = 0
        self._running = set[int]()
        self.storage_error = ""

    @contextlib.contextmanager
    def _locked(self, name: str, mode: int) -> Iterator[None]:
        with (self._folder / name).open("a") as file:
            fcntl.flock(file, mode)
            yield

    @contextlib.contextmanager
    def _updated(self) -> Iterator[None]:
        """Lock the log during the block, after reading what the other processes have added."""
        with self._locked("log", fcntl.LOCK_EX):
            self._read()
            yield

    def _read(self) -> None:
        with (self._folder / "log").open("rb") as log:
            log.seek(self._read_bytes)
            events = self._decoder.decode_lines(log.read())
            self._read_bytes = log.tell()
        for event in events:
            if isinstance(event, _Note):
                self._reproduction.add_written(event.written)
                if event.interrupted_after_s is not None:
                    self._reproduction.add_interruption(event.interrupted_after_s)
                continue
            if event.attempt:
                self._reproduction.add(event.attempt)
            if event.has_ended:
                self._running.discard(event.number)
            else:
                self._running.add(event.number)

    def _append(self, event: _Event | _Note) -> None:
        with (self._folder / "log").open("ab") as log:
            log.write(msgspec.json.encode(event) + b"\n")
        self._read()

    def claim_all(self) -> Iterator[int]:
        """Yield the number of each attempt that this process must run, and then wait for the other processes."""
        with self._locked("working", fcntl.LOCK_SH):
            while (number := self._claim()) is not None:
                yield number
        with self._locked("working", fcntl.LOCK_EX), self._updated():
            for number in sorted(self._running):
                self._append(_error_event(number, f"pytest's worker crashed in attempt {number + 1}"))

    def _claim(self) -> int | None:
        with self._updated():
            if self._reproduction.attempts_left <= len(self._running):
                return None
            number = self._reproduction.next_number(self._running)
            self._append(_Event(number))
            return number

    def add_certain(self, attempt: Attempt) -> None:
        """Publish the failure of an attempt that is still running."""
        with self._updated():
            self._append(_Event(attempt.number, attempt))
            self._store(is_answered=False)

    def finish(self, attempt: Attempt, report: object) -> None:
        """Publish an attempt with its serialized `report` from pytest."""
        with self._updated():
            (self._folder / f"{attempt.number}.report").write_text(json.dumps(report, default=str))
            self._append(_Event(attempt.number, attempt, has_ended=True))
            self._store(is_answered=False)

    def interrupt(self, seconds: float) -> None:
        """Note that the user has interrupted this process's attempt after `seconds`."""
        with self._updated():
            self._append(_Note(interrupted_after_s=seconds))
            self._store(is_answered=False)

    def conclude(self, error: str = "", written: tuple[str, ...] = ()) -> None:
        """Store the result of the whole replay.

        An `error` after the last attempt counts as a further attempt. `written` are the tracked files written since.
        """
        with self._updated():
            self._append(_Note(written))
            if error:
                self._append(_error_event(self._reproduction.next_number(), error))
            self._store(is_answered=True)

    def _store(self, *, is_answered: bool) -> None:
        failure = self._reproduction.updated_failure(is_answered=is_answered)
        if failure == self._stored:
            return
        try:
            store_failure(self._failed_run, failure)
            self._stored = failure
        except (OSError, UserError) as error:
            why = error.strerror if isinstance(error, OSError) else error
            self.storage_error = f"cannot store the attempts in {self._failed_run}: {why}; replay a copy of that folder"

    def report_of(self, attempt: Attempt) -> Any:
        """Return the report that `finish` has got, or None if the attempt did not end."""
        file = self._folder / f"{attempt.number}.report"
        return json.loads(file.read_text()) if file.exists() else None


def _error_event(number: int, reason: str) -> _Event:
    attempt = Attempt(number=number, results=(CheckResult(OUTCOME, Verdict.ERROR, reason),), has_started=False)
    return _Event(number, attempt, has_ended=True)
