"""What was measured, as values; and what is aimed for."""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, NamedTuple

from bench.measure.statistics import Summary

COMPARISONS: Mapping[str, Callable[[float, float], bool]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


@dataclass(frozen=True)
class Aim:
    """That a figure of the summary compares so with the bound, which is in the unit of the values."""

    figure: str
    """p50, p99 or max."""
    comparison: str
    bound: float
    than: str = ""
    """Whose figure the bound is a part of, in words."""

    def is_met(self, summary: Summary) -> bool:
        return COMPARISONS[self.comparison](asdict(summary)[self.figure], self.bound)

    def words(self, unit: str) -> str:
        bound = f"{self.bound:.4g}{unit[1:] if unit.startswith('1/') else f' {unit}'}"
        return f"{self.figure} {self.comparison} {bound}{f', {self.than}' if self.than else ''}"


@dataclass(frozen=True)
class Series:
    """Values of one kind, in `unit`. There are none where a system does not tell them."""

    name: str
    """What tells it from the other series of its measurement; empty where there is one alone."""
    unit: str
    values: Sequence[float]

    @property
    def summary(self) -> Summary | None:
        """None without values."""
        return Summary.of(self.values) if self.values else None


def together(series: Iterable[Series]) -> list[Series]:
    """One series for each name, with the values of all that are called so, in their order."""
    found: dict[str, tuple[str, list[float]]] = {}
    for one in series:
        found.setdefault(one.name, (one.unit, []))[1].extend(one.values)
    return [Series(name, unit, values) for name, (unit, values) in found.items()]


class Subject(NamedTuple):
    """What was measured: under which fault, if any, and on which system with which profile, if on any."""

    measurement: str
    fault: str = ""
    system: str = ""
    profile: str = ""


@dataclass(frozen=True)
class Row:
    """A series, what it is of, and what is aimed for there."""

    subject: Subject
    series: Series
    aims: Sequence[Aim] = ()

    @property
    def name(self) -> str:
        """Which of the rows of its measurement it is, whatever the system."""
        return ", ".join(filter(None, (self.subject.fault, self.series.name)))

    def judged(self) -> list[tuple[Aim, bool]]:
        """Each aim, and whether it is met. Nobody knows without values."""
        summary = self.series.summary
        return [(aim, aim.is_met(summary)) for aim in self.aims] if summary is not None else []

    def as_json(self) -> Mapping[str, Any]:
        summary, unit = self.series.summary, self.series.unit
        return {
            **self.subject._asdict(),
            "name": self.series.name,
            "unit": unit,
            **(asdict(summary) if summary is not None else {"n": 0}),
            "aims": [{**asdict(aim), "words": aim.words(unit), "met": met} for aim, met in self.judged()],
            "values": [round(value, 3) for value in self.series.values],
        }
