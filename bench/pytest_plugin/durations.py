"""The line after pytest's `--durations` that splits a suite's time into start, test bodies, recovery and teardown.

Pytest times a test's setup, call and teardown. The recovery phase follows the call, and a test may start clusters in
its body, so this module moves those seconds to their own part.
"""

from collections import defaultdict
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager
from enum import StrEnum

import pytest

from bench.runs.outcomes import Phase
from bench.runs.result import Run
from faults.unpatched import time


class Part(StrEnum):
    START = "start"
    BODY = "test bodies"
    RECOVERY = "recovery and checks"
    TEARDOWN = "teardown"


PYTEST_PHASES = {"setup": Part.START, "call": Part.BODY, "teardown": Part.TEARDOWN}
RUN_PHASES = {Phase.START: Part.START, Phase.TEST: Part.BODY, Phase.RECOVERY: Part.RECOVERY, Phase.STOP: Part.TEARDOWN}


class Durations:
    """A plugin that adds each test's seconds by part to its teardown report, which xdist sends to the controller."""

    def __init__(self) -> None:
        self._phases_s: dict[str, float] = {}
        self._moved: defaultdict[str, list[tuple[Part, float]]] = defaultdict(list)
        self._unreported: list[tuple[Part, float]] = []

    def _move(self, part: Part, seconds: float) -> None:
        """Count these seconds of the current setup, call or teardown as `part`."""
        self._unreported.append((part, seconds))

    @contextmanager
    def timing(self, part: Part) -> Iterator[None]:
        """Count the block as `part`, whether it runs in a fixture or in a test's body."""
        began_s = time.monotonic()
        try:
            yield
        finally:
            self._move(part, time.monotonic() - began_s)

    def add_checks(self, call: pytest.CallInfo[None], checks: pytest.CallInfo[None]) -> None:
        """Extend `call` by the recovery phase and the checks that followed it, so that all of pytest's times agree."""
        call.duration += checks.duration
        call.stop = checks.stop
        self._move(Part.RECOVERY, checks.duration)

    def add_run(self, run: Run) -> None:
        """Split the time of a whole run inside a test, as by `run_rounds`."""
        for phase, seconds in run.phases_s.items():
            self._move(RUN_PHASES[phase], seconds)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self._phases_s[report.when] = report.duration  # The call's report replaces those of its subtests.
        self._moved[report.when] += self._unreported
        self._unreported.clear()
        if report.when == "teardown":
            report.cluster_seconds = self._split()  # type: ignore[attr-defined]
            self._phases_s.clear()
            self._moved.clear()
        return report

    def _split(self) -> dict[str, float]:
        split = {part.value: 0.0 for part in Part}
        for phase, phase_s in self._phases_s.items():
            for part, seconds in self._moved[phase]:
                split[part] += seconds
            moved_s = sum(seconds for _, seconds in self._moved[phase])
            split[PYTEST_PHASES[phase]] += max(0.0, phase_s - moved_s)
        return split


DURATIONS = pytest.StashKey[Durations]()


def summary_line(splits: Sequence[dict[str, float]]) -> str:
    """Return the sum of the tests' `cluster_seconds`, in one line."""
    parts_s = {part: sum(split[part] for split in splits) for part in Part}
    parts = ", ".join(f"{part} {seconds:.2f}s" for part, seconds in parts_s.items())
    return f"{sum(parts_s.values()):.2f}s in all tests: {parts}"
