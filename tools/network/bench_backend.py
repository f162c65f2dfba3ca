"""Hosts behind bare proxies without a cluster, for tests that look inside `faults.network`."""

import contextlib
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.backends.live.ports import Ports
from bench.backends.live.watchdog import POLL_S
from faults.links import Address, Link, LinkState, Mode, Route
from faults.network.proxies import ToxiproxyNetwork
from faults.network.toxiproxy import servers_by_source
from faults.processes.managed import ManagedProcess, launch_program
from faults.syscalls.interceptor import SyscallInterceptor
from tools.network.backend import A_TO_B, BOTH_WAYS, Action, NetworkBackend

HOSTS = {"a": "127.0.0.2", "b": "127.0.0.3"}
BASE_PORT = 30000


class BenchBackend(NetworkBackend):
    """The network under test. Leaving it raises if its upkeep has failed, or if Toxiproxy was restarted."""

    def __init__(self, toxiproxy: Path) -> None:
        self._toxiproxy = toxiproxy
        self._programs: dict[str, ManagedProcess] = {}
        self._power_losses = {host: contextlib.ExitStack() for host in HOSTS}
        self._cuts = contextlib.ExitStack()
        self._slowdowns = contextlib.ExitStack()
        self._closing = threading.Event()
        self._restarts: list[str] = []

    def _open(self) -> None:
        ports = self._end.enter_context(contextlib.closing(Ports()))

        def free_address() -> Address:
            return ports.first_free(BASE_PORT)

        self.addresses = {host: Address(ip, free_address().port) for host, ip in HOSTS.items()}
        self.routes = {link.source: Route(link, free_address(), self.addresses[link.target]) for link in BOTH_WAYS}
        self.servers = servers_by_source(self._toxiproxy, self.routes.values(), free_address, self._folder / "log")
        self.network = ToxiproxyNetwork(self.servers, self._restarts.append, self._down, both_ways=True)
        for power_loss in self._power_losses.values():
            self._end.push(power_loss)
        self._end.callback(self.network.close)
        for server in self.servers.values():
            server.start()
        executor = self._end.enter_context(ThreadPoolExecutor(1))
        upkeep = executor.submit(self._maintain)
        self._end.callback(upkeep.result)
        self._end.callback(self._closing.set)

    def _down(self) -> list[str]:
        return [host for host in HOSTS if host not in self._programs]

    def _maintain(self) -> None:
        while not self._closing.wait(POLL_S):
            self.network.maintain()
        if self._restarts:
            raise RuntimeError(f"Toxiproxy was restarted: {self._restarts}")

    def start(self, host: str) -> None:
        super().start(host)
        self.network.open_links_to(host)

    def launch(self, host: str, argv: Sequence[str]) -> None:
        route = self.routes[host]
        interceptor = SyscallInterceptor({route.upstream: route.listen})
        interceptor.sockets.admits = self.network.admits
        program = launch_program(argv, env={}, output=self._folder / "log", name=host, interceptor=interceptor)
        self._end.callback(program.kill)
        self._programs[host] = program
        self._power_losses[host].close()

    def kill(self, host: str) -> None:
        self._programs[host].kill()
        del self._programs[host]
        self.network.sync_with_nodes()

    def power_loss(self, host: str) -> None:
        program = self._programs[host]
        program.pause()
        self._power_losses[host].enter_context(self.network.powered_off(host, program.pids()))
        self.kill(host)

    def cut(self, links: Sequence[Link] = BOTH_WAYS, action: Action = "drop") -> None:
        mode = Mode.BLACKHOLE if action == "drop" else Mode.REFUSE
        self._cuts.enter_context(self.network.faults.applied(links, LinkState(cut=mode)))

    def heal(self) -> None:
        self._cuts.close()

    def delay(self, seconds: float) -> None:
        delayed = LinkState(latency_ms=round(1000 * seconds))
        self._slowdowns.enter_context(self.network.faults.applied(BOTH_WAYS, delayed))

    def limit(self, rate_kib_s: int) -> None:
        self._slowdowns.enter_context(self.network.faults.applied([A_TO_B], LinkState(rate_kib_s=rate_kib_s)))

    def speed_up(self) -> None:
        self._slowdowns.close()
