"""What a client sees while nothing is broken."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from typing import NamedTuple

from bench.measure.by_hand import by_hand, leader_of
from bench.measure.load import Connection, Timed, drive
from bench.measure.registry import experiment, measurement
from bench.measure.result import Series
from bench.measure.setting import Setting
from bench.systems.protocol import System
from faults.errors import UserError

CLIENTS = 64
KEYS = 1000
VALUE = "x" * 100
WARM_UP = 100
"""Requests that are not counted: connections, caches and the code itself are cold."""


class Ways(NamedTuple):
    """The same asked through the client link, then of the leader's own port, and then of a leader that was started by
    hand, if one can be."""

    linked: Timed
    direct: Timed
    by_hand: Timed | None = None


class Second(NamedTuple):
    """What was answered in it, to all clients."""

    answers: Sequence[Timed]


@experiment(trials=2000, at_once=200)
def lone_writes(setting: Setting) -> Generator[Ways, None, None]:
    return _by_all_ways(setting, puts)


@experiment(trials=2000, at_once=200)
def lone_reads(setting: Setting) -> Generator[Ways, None, None]:
    return _by_all_ways(setting, _reads)


@experiment(trials=10, at_once=5)
def busy_writes(setting: Setting) -> Generator[Second, None, None]:
    return _seconds(setting, puts)


@experiment(trials=10, at_once=5)
def busy_reads(setting: Setting) -> Generator[Second, None, None]:
    return _seconds(setting, _reads)


@measurement(lone_writes)
def writes(ways: Ways) -> Sequence[Series]:
    """One client's write: from before the request is sent until the acknowledgement is read. By turns it goes through
    the client link and to the leader's own port, and the difference is what the link adds."""
    return _compared(ways)


@measurement(lone_reads)
def reads(ways: Ways) -> Sequence[Series]:
    """One client's linearizable read: from before the request is sent until the answer is read, in both ways as in
    writes."""
    return _compared(ways)


@measurement(busy_writes)
def throughput(second: Second) -> Sequence[Series]:
    """64 clients, each writing as soon as its last write is acknowledged: how many are acknowledged in a second, and
    how long each takes, as in writes.

    Each write is first fsynced by a majority.
    """
    return _rate(second)


@measurement(busy_reads)
def read_throughput(second: Second) -> Sequence[Series]:
    """64 clients, each reading as soon as it has its last answer: how many linearizable reads are answered in a second,
    and how long each takes."""
    return _rate(second)


def puts(system: System, keys: int = KEYS) -> Iterator[bytes]:
    """Endless writes of `VALUE`, to so many keys in turn."""
    return (system.put_request(f"k{number % keys}", VALUE) for number in itertools.count())


def acknowledged(system: System, answers: Iterable[Timed]) -> Iterator[Timed]:
    """The same answers. Raises UserError for a refusal, whose short time would flatter the result."""
    for answer in answers:
        if not system.is_acknowledged(answer.status):
            raise UserError(f"a request was answered {answer.status}; is the machine too busy to keep a leader?")
        yield answer


def _reads(system: System) -> Iterator[bytes]:
    return itertools.repeat(system.read_request("k0"))


def _by_all_ways(setting: Setting, requests: Callable[[System], Iterator[bytes]]) -> Generator[Ways, None, None]:
    with setting.cluster() as cluster, by_hand(setting) as alone, ExitStack() as exits:
        system, node = cluster.system, cluster.node_plan(cluster.wait_for_leader())
        addresses = [node.client, node.http, *([leader_of(system, alone).http] if alone else [])]
        ways = [exits.enter_context(closing(Connection(address))) for address in addresses]
        for request in itertools.islice(puts(system), WARM_UP):
            for way in ways:
                way.ask(request)
        for request in requests(system):
            yield Ways(*acknowledged(system, (way.ask(request) for way in ways)))


def _compared(ways: Ways) -> Sequence[Series]:
    linked_ms, direct_ms = ways.linked.latency_ms, ways.direct.latency_ms
    found = {"through its link": linked_ms, "directly": direct_ms, "the link adds": linked_ms - direct_ms}
    if ways.by_hand is not None:
        found |= {
            "started by hand": ways.by_hand.latency_ms,
            "the bench adds": linked_ms - ways.by_hand.latency_ms,
        }
    return [Series(name, "ms", [value]) for name, value in found.items()]


def _seconds(setting: Setting, requests: Callable[[System], Iterator[bytes]]) -> Generator[Second, None, None]:
    """One after the other; the first is not counted."""
    with setting.cluster() as cluster:
        system, leader = cluster.system, cluster.node_plan(cluster.wait_for_leader()).client
        list(acknowledged(system, drive(leader, itertools.islice(puts(system), WARM_UP))))
        with closing(drive(leader, requests(system), connections=CLIENTS)) as driven:
            began_s = time.monotonic()
            answers = acknowledged(system, driven)
            for second, some in itertools.groupby(answers, key=lambda one: int(one.answered_s - began_s)):
                found = list(some)
                if second:
                    yield Second(found)


def _rate(second: Second) -> Sequence[Series]:
    return [
        Series("", "1/s", [len(second.answers)]),
        Series("each", "ms", [answer.latency_ms for answer in second.answers]),
    ]
