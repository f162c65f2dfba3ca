"""The measurements by name, and the experiments that they read."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from bench.measure.result import Series
from bench.measure.setting import Setting
from faults.errors import UserError

MODULES = ("requests", "outages", "recovery", "links", "lifetimes", "judging", "recording")

Seen = TypeVar("Seen")


@dataclass(frozen=True)
class Experiment(Generic[Seen]):
    """The same done again and again. Each time is a trial."""

    run: Callable[[Setting], Generator[Seen, None, None]]
    """Yields what was seen in each trial, for as long as it is asked. Its cluster, if it needs one, is its own."""
    trials: int
    """How many there are by default."""
    at_once: int
    """So many in a row, before it is the turn of others."""
    faults: tuple[str, ...]
    """Under each of them it is another experiment; one empty name where there is none."""
    on_systems: bool
    """Whether it depends on what the nodes are."""
    on_links: bool
    """Whether it takes a toxiproxy-server."""


@dataclass(frozen=True)
class Measurement:
    """Figures that are read off each trial of an experiment. Several measurements may read the same trials."""

    name: str
    experiment: Experiment[Any]
    read: Callable[[Any], Sequence[Series]]

    @property
    def module(self) -> str:
        return self.read.__module__.rpartition(".")[2]

    @property
    def about(self) -> str:
        """What is measured between which instants, in one line."""
        return " ".join((self.read.__doc__ or "").partition("\n\n")[0].split())


_FOUND: dict[str, Measurement] = {}


def experiment(
    *, trials: int, at_once: int, faults: tuple[str, ...] = ("",), on_systems: bool = True, on_links: bool = True
) -> Callable[[Callable[[Setting], Generator[Seen, None, None]]], Experiment[Seen]]:
    """Make one of a function."""
    return lambda run: Experiment(run, trials, at_once, faults, on_systems, on_links)


def measurement(
    reads: Experiment[Seen],
) -> Callable[[Callable[[Seen], Sequence[Series]]], Callable[[Seen], Sequence[Series]]]:
    """Register a function under its own name. It is given what was seen in one trial."""

    def register(function: Callable[[Seen], Sequence[Series]]) -> Callable[[Seen], Sequence[Series]]:
        found = Measurement(function.__name__, reads, function)
        _FOUND[found.name] = found
        return function

    return register


def measurements() -> dict[str, Measurement]:
    """All of them, in the order of their modules."""
    for module in MODULES:
        importlib.import_module(f"bench.measure.{module}")
    # Somebody may have imported a later module first.
    return dict(sorted(_FOUND.items(), key=lambda found: MODULES.index(found[1].module)))


def find(name: str) -> Measurement:
    known = measurements()
    if name not in known:
        raise UserError(f"there is no measurement {name}; there are {', '.join(known)}")
    return known[name]
