"""The attempts of a test's replay, which several processes run side by side."""

import contextlib
import fcntl
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from bench.replays.repetition import Attempt, Repetition


class SharedAttempts:
    """The attempts of all processes of one replay, as files in `folder`."""

    def __init__(self, folder: Path, repetition: Repetition) -> None:
        self._folder = folder
        self._repetition = repetition
        self._started = 0
        self._unfinished: list[int] = []

    @contextlib.contextmanager
    def _locked(self, name: str, mode: int) -> Iterator[None]:
        with (self._folder / name).open("a") as file:
            fcntl.flock(file, mode)
            yield

    def claim_all(self) -> Iterator[int]:
        """Yield the number of each attempt that this process must run, and then wait for the other processes."""
        with self._locked("working", fcntl.LOCK_SH):
            while (number := self._claim()) is not None:
                yield number
        with self._locked("working", fcntl.LOCK_EX):
            self._update()
            self._repetition.store()
        if self._unfinished:
            self._repetition.rule_out_fix(f"pytest's worker crashed in attempt {self._unfinished[0] + 1}")

    def _claim(self) -> int | None:
        with self._locked("claims", fcntl.LOCK_EX):
            self._update()
            if self._repetition.attempts_left <= len(self._unfinished):
                return None
            (self._folder / f"{self._started}.started").touch()
            return self._started

    def _update(self) -> None:
        while (self._folder / f"{self._started}.started").exists():
            self._unfinished.append(self._started)
            self._started += 1
        for number in self._unfinished.copy():
            if (file := self._folder / f"{number}.json").exists():
                self._repetition.add(msgspec.json.decode(file.read_bytes(), type=Attempt))
                self._unfinished.remove(number)

    def finish(self, attempt: Attempt, failure: object) -> None:
        """Publish an attempt with pytest's serialized report of its `failure`, and store the measurement so far."""
        with self._locked("claims", fcntl.LOCK_EX):
            (self._folder / f"{attempt.number}.report").write_text(json.dumps(failure, default=str))
            (self._folder / f"{attempt.number}.json").write_bytes(msgspec.json.encode(attempt))
            self._update()
            self._repetition.store()

    def failure_of(self, attempt: Attempt) -> Any:
        return json.loads((self._folder / f"{attempt.number}.report").read_text())
