"""Cuts and heals under a load that keeps opening connections, on which both ends send first."""

import asyncio
import bisect
import contextlib
import gc
import random
import socket
import statistics
import struct
import sys
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import click
import psutil

from faults.install.download import find_server
from faults.network.child_sockets import IP_MINTTL, borrow_sockets
from tools.network.bench_backend import HOSTS, BenchBackend

MESSAGE = struct.Struct("id")
"""A message's number on its connection, and the time at which it was sent."""
MESSAGES = 5
MESSAGE_PAUSE_S = 0.02
CONNECT_PAUSE_S = 0.005
MAX_ENDS = 200
"""Without a limit, a busy machine never catches up: more sockets make cuts slower, which stalls more connections."""
MAX_SYN_RETRIES = 127
"""The most that Linux allows, so that no connect gives up during the cuts."""
SETTLE_S = 10.0
"""The time in which a deaf socket must be repaired, and an unused descriptor closed."""
MAX_BACKOFF_S = 120.0
"""TCP's longest pause. Each retransmission may fall into another cut, so deadlines count from the last heal."""


class Span(NamedTuple):
    from_s: float
    until_s: float


@dataclass
class Measurements:
    cuts: list[Span] = field(default_factory=list)
    trips: list[Span] = field(default_factory=list)
    cut_costs_s: list[float] = field(default_factory=list)
    heal_costs_s: list[float] = field(default_factory=list)
    connections: int = 0
    dropped_packets: int = 0
    failures: Counter[str] = field(default_factory=Counter)

    def crossings(self) -> int:
        """Return the number of messages that were sent and received within one cut."""
        count = 0
        for trip in self.trips:
            earlier_cuts = bisect.bisect(self.cuts, trip)
            if earlier_cuts and trip.until_s < self.cuts[earlier_cuts - 1].until_s:
                count += 1
        return count


class Load:
    """Both ends of the connections from a to b."""

    def __init__(self, backend: BenchBackend, measured: Measurements) -> None:
        self._backend = backend
        self._measured = measured
        self._ends: set[asyncio.Task[None]] = set()

    async def run_during(self, faults: Callable[[], None], listener: socket.socket) -> None:
        """Open connections until `faults` returns, and wait for them to finish."""
        server = await asyncio.start_server(self._accept, sock=listener, backlog=socket.SOMAXCONN)
        with contextlib.closing(server):
            injecting = asyncio.create_task(asyncio.to_thread(faults))
            while not injecting.done():
                if len(self._ends) < MAX_ENDS:
                    self._measured.connections += 1
                    self._watch(asyncio.create_task(self._dial()))
                await asyncio.sleep(CONNECT_PAUSE_S)
            await injecting
            hung = await asyncio.to_thread(_wait_for_zero, lambda: len(self._ends), MAX_BACKOFF_S + SETTLE_S)
            self._measured.failures["ends that hung"] = hung

    def _watch(self, end: asyncio.Task[None]) -> None:
        self._ends.add(end)
        end.add_done_callback(self._on_done)

    def _on_done(self, end: asyncio.Task[None]) -> None:
        self._ends.remove(end)
        if not end.cancelled() and end.exception():
            self._measured.failures[f"ends that failed with {end.exception()!r}"] += 1

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._watch(asyncio.create_task(self._serve(reader, writer)))

    async def _dial(self) -> None:
        connection = socket.socket()
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_SYNCNT, MAX_SYN_RETRIES)
        await asyncio.get_running_loop().sock_connect(connection, self._backend.routes["a"].listen)
        reader, writer = await asyncio.open_connection(sock=connection)
        with contextlib.closing(writer):
            await self._exchange(reader, writer)
            await reader.readexactly(1)
            writer.write_eof()  # The kernel stops retransmitting early for a closed socket, so both ends wait for EOF.
            await reader.read()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            await self._exchange(reader, writer)
            writer.write(b".")
            await reader.read()

    async def _exchange(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for expected in range(MESSAGES):
            writer.write(MESSAGE.pack(expected, time.monotonic()))
            number, sent_s = MESSAGE.unpack(await reader.readexactly(MESSAGE.size))
            self._measured.trips.append(Span(sent_s, time.monotonic()))
            if number != expected:
                self._measured.failures["messages out of order"] += 1
            await asyncio.sleep(MESSAGE_PAUSE_S)


def measure(cuts: int, toxiproxy: Path) -> Measurements:
    """Cut and heal this many times under load."""
    measured = Measurements()
    with BenchBackend(toxiproxy) as backend, socket.create_server(backend.addresses["b"]) as listener:
        for host in HOSTS:
            backend.launch(host, ["sleep", "infinity"])
        backend.network.open_links_to("b")
        gc.collect()  # Descriptors of earlier garbage would hide a leak.
        processes = {"the bench": psutil.Process(), "Toxiproxy": psutil.Process(backend.servers["a"].pid)}
        with backend.network.faults.lock:  # The upkeep opens descriptors for a moment.
            descriptors = {name: process.num_fds() for name, process in processes.items()}
        load = Load(backend, measured)
        asyncio.run(load.run_during(lambda: _flap(backend, cuts, measured), listener.dup()))
        for name, process in processes.items():
            measured.failures[f"descriptors that {name} leaked"] = _leaked(process, descriptors[name])
        measured.failures["links with a reported leak"] = len(backend.network.leaks())
        measured.dropped_packets = backend.network.traffic([backend.routes["a"].link], "packet").total()
    measured.failures["messages that crossed a cut"] = measured.crossings()
    return measured


def _flap(backend: BenchBackend, cuts: int, measured: Measurements) -> None:
    for _ in range(cuts):
        began_s = time.monotonic()
        backend.cut()
        cut_s = time.monotonic()
        time.sleep(random.uniform(0.01, 0.06))
        healing_s = time.monotonic()
        backend.heal()
        measured.heal_costs_s.append(time.monotonic() - healing_s)
        measured.cut_costs_s.append(cut_s - began_s)
        measured.cuts.append(Span(cut_s, healing_s))
        # The next heal would repair a deaf socket, so a check at the end is not enough.
        deaf = _wait_for_zero(lambda: _deaf_sockets(backend), SETTLE_S)
        measured.failures["sockets that stayed deaf"] = deaf
        if deaf:
            return
        time.sleep(healing_s - began_s + random.uniform(0.02, 0.08))  # The link is up most of the time.


def _deaf_sockets(backend: BenchBackend) -> int:
    pid = backend.servers["a"].pid
    assert pid is not None
    count = 0
    for borrowed in borrow_sockets(pid):
        with borrowed:
            if borrowed.getsockopt(socket.IPPROTO_IP, IP_MINTTL):
                count += 1
    return count


def _leaked(process: psutil.Process, before: int) -> int:
    return _wait_for_zero(lambda: max(0, process.num_fds() - before), SETTLE_S)


def _wait_for_zero(count: Callable[[], int], timeout_s: float) -> int:
    """Return 0 as soon as `count` does, or else its last result."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        remaining = count()
        if remaining == 0 or time.monotonic() >= deadline_s:
            return remaining
        time.sleep(0.02)


@click.command()
@click.argument("cuts", type=click.IntRange(min=1), default=1000)
def main(cuts: int) -> None:
    """Cut and heal a busy link, and exit with status 1 if anything crosses a cut, stays deaf or leaks.

    Example: python -m tools.network.races 100
    """
    measured = measure(cuts, find_server(print))
    print(f"{len(measured.cuts)} cuts, {measured.connections} connections, {len(measured.trips)} messages")
    print(f"dropped packets: {measured.dropped_packets}")
    trips_s = [trip.until_s - trip.from_s for trip in measured.trips]
    for name, times_s in (("cut", measured.cut_costs_s), ("heal", measured.heal_costs_s), ("message", trips_s)):
        print(f"{name}: median {1000 * statistics.median(times_s):.1f} ms, maximum {1000 * max(times_s):.0f} ms")
    for name, count in measured.failures.items():
        print(f"{name}: {count}")
    if measured.failures.total():
        sys.exit(1)


if __name__ == "__main__":
    main()
