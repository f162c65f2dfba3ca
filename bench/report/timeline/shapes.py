"""The bars, dots, arrows and lanes of a run's timeline chart, positioned in seconds rather than pixels."""

import bisect
import heapq
from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec


class Span(NamedTuple):
    """A period, such as a fault or a client operation, drawn as a bar on the timeline chart."""

    from_s: float
    to_s: float
    kind: str
    """CSS classes from chart.css, such as ``leader``, ``down``, ``fault`` or ``ok``."""
    text: str = ""
    """The tooltip."""
    label: str = ""
    """Shown on the bar if it fits."""


class Mark(NamedTuple):
    """An instant, such as a vote or a restart, drawn as a dot on the timeline chart."""

    at_s: float
    kind: str
    text: str


class Column(NamedTuple):
    """A chart column for one time bucket. `low` and `high` are fractions of the lane's height."""

    from_s: float
    to_s: float
    low: float
    high: float
    text: str


class Level(NamedTuple):
    """A label on a chart's vertical scale."""

    height: float
    label: str


class CommitStep(NamedTuple):
    at_s: float
    commit_index: int


class Group(StrEnum):
    """The kinds of lanes (rows) in the timeline chart, from top to bottom."""

    ROUNDS = "rounds"
    EVIDENCE = "evidence"
    NETWORK = "network"
    NODES = "nodes"
    APPLICATIONS = "applications"
    SCENARIO = "scenario"
    RATE = "rate"
    CLIENTS = "clients"
    LATENCY = "latency"
    LINKS = "traffic"
    COMMITS = "commits"
    LOGS = "log lines"


class Lane(msgspec.Struct, frozen=True, kw_only=True):
    group: Group
    name: str = ""
    spans: tuple[Span, ...] = ()
    faults: tuple[tuple[Span, ...], ...] = ()
    """The rows of bars below `spans`."""
    marks: tuple[Mark, ...] = ()
    steps: tuple[CommitStep, ...] = ()
    columns: tuple[Column, ...] = ()
    levels: tuple[Level, ...] = ()


class Message(NamedTuple):
    """A message between nodes, as an arrow."""

    source: str
    sent_s: float
    target: str
    arrived_s: float
    text: str


class Pin(NamedTuple):
    """A violation, drawn as a line across all lanes."""

    at_s: float
    text: str
    node: str = ""
    """The node that exhibited it, if it was a single one."""


class Chart(msgspec.Struct, frozen=True, kw_only=True):
    """All shapes of a run, in seconds since its start."""

    from_s: float = 0.0
    to_s: float
    violation_window: tuple[float, float] | None = None
    """The period to zoom to, if there is a violation."""
    idle: tuple[tuple[float, float], ...] = ()
    """The long periods in which nothing happened, in order. The time axis skips them."""
    lanes: tuple[Lane, ...]
    messages: tuple[Message, ...] = ()
    pin: Pin | None = None
    omissions: dict[Group, str] = {}
    """Notes on the shapes that are omitted or aggregated."""


def closest(times: Sequence[float], instants: Sequence[float], limit: int) -> list[int]:
    """Return the indexes of up to `limit` times that are closest to any of the sorted `instants`, the closest first."""
    return heapq.nsmallest(limit, range(len(times)), key=lambda index: distance_s(times[index], instants))


def distance_s(at_s: float, instants: Sequence[float]) -> float:
    """Return the time between `at_s` and the closest of the sorted `instants`, or 0 if there are none."""
    after = bisect.bisect(instants, at_s)
    neighbours_s = instants[max(0, after - 1) : after + 1]
    return min((abs(at_s - near_s) for near_s in neighbours_s), default=0.0)
