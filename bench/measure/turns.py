"""Who is measured when: everybody by turns, so that whatever else the machine does hits all alike.

A turn is a few trials of one experiment on one system, with one profile and under one fault. It has a cluster of its
own: only one runs at a time, since an idle one keeps a machine busy too.
"""

from __future__ import annotations

import itertools
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Any

from bench.cluster import CannotError, WaitTimeoutError
from bench.measure.registry import Measurement
from bench.measure.result import Row, Series, Subject, together
from bench.measure.setting import Setting
from faults.errors import UserError
from faults.toxiproxy import ToxiproxyError

FAILURES = (
    UserError,
    WaitTimeoutError,
    CannotError,
    UserError,
    ToxiproxyError,
    ConnectionError,
    TimeoutError,
)
"""What a trial may end with. The others go on."""
MOST_BARREN = 2
"""After so many turns in a row that come to nothing, there is no other."""


@dataclass
class Trials:
    """All trials of one experiment in one setting, with what `measurements` read off them."""

    measurements: Sequence[Measurement]
    setting: Setting
    wanted: int
    done: int = 0
    took_s: float = 0.0
    barren: int = 0
    """So many turns in a row have come to nothing."""
    found: dict[str, list[Series]] = field(default_factory=lambda: defaultdict(list))
    """What each measurement has read, by its name."""
    worst: dict[str, tuple[float, Any]] = field(default_factory=dict)
    """Of each measurement the largest first value, and what was seen in that trial."""

    @property
    def left(self) -> int:
        return self.wanted - self.done if self.barren < MOST_BARREN else 0

    @property
    def left_s(self) -> float:
        """How long they may yet take, by those that were."""
        return self.left * self.took_s / self.done if self.done else 0.0

    def __str__(self) -> str:
        setting, names = self.setting, "/".join(one.name for one in self.measurements)
        return " ".join(filter(None, (names, setting.fault, setting.system, setting.profile)))

    def turn(self) -> Generator[None, None, None]:
        """Some more, one after the other. Raises one of FAILURES; what was seen before is kept."""
        experiment, before, since_s = self.measurements[0].experiment, self.done, time.monotonic()
        try:
            with closing(experiment.run(self.setting)) as trials:
                for seen in itertools.islice(trials, min(self.left, experiment.at_once)):
                    self._take(seen)
                    self.took_s, since_s = self.took_s + time.monotonic() - since_s, time.monotonic()
                    yield
        finally:
            self.took_s += time.monotonic() - since_s
            self.barren = self.barren + 1 if self.done == before else 0

    def _take(self, seen: Any) -> None:
        self.done += 1
        for measurement in self.measurements:
            name, series = measurement.name, measurement.read(seen)
            self.found[name] += series
            first = series[0].values
            if first and (name not in self.worst or first[0] > self.worst[name][0]):
                self.worst[name] = first[0], seen


def rows_of(trials: Sequence[Trials]) -> Iterator[Row]:
    """What was found by now, measurement by measurement."""
    for measurement in dict.fromkeys(measurement for one in trials for measurement in one.measurements):
        for one in trials:
            setting = one.setting
            subject = Subject(measurement.name, setting.fault, setting.system, setting.profile)
            yield from (Row(subject, series) for series in together(one.found.get(measurement.name, ())))


def planned(
    measurements: Sequence[Measurement],
    setting: Setting,
    *,
    systems: Sequence[str],
    profiles: Sequence[str],
    faults: Collection[str],
    trials: int | None,
) -> list[Trials]:
    """The trials of each experiment that these read, in each setting. Those that are to be compared have their turns
    one after the other. An experiment that knows none of `faults` has all of its own."""
    found = []
    for experiment in dict.fromkeys(one.experiment for one in measurements):
        reading = [one for one in measurements if one.experiment is experiment]
        places = itertools.product(profiles, systems) if experiment.on_systems else [("", "")]
        chosen = [fault for fault in experiment.faults if fault in faults] or experiment.faults
        for fault, (profile, system) in itertools.product(chosen, places):
            here = replace(setting, fault=fault, profile=profile, system=system)
            found.append(Trials(reading, here, trials or experiment.trials))
    return found


def by_turns(
    trials: Iterable[Trials], on_failure: Callable[[Trials, Exception], None]
) -> Generator[Trials, None, None]:
    """Have all their trials made. Yields whose turn it is, at its beginning and after each trial."""
    waiting = list(trials)
    while waiting:
        for one in waiting:
            yield one
            try:
                with closing(one.turn()) as turn:
                    for _ in turn:
                        yield one
            except FAILURES as error:
                on_failure(one, error)
        waiting = [one for one in waiting if one.left]
