"""Hosts in a live cluster, which get their addresses and faults through the public API, as in a user's test."""

import contextlib
import json
import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path

from bench.api import CLIENT, Link, Mode, UnsupportedError
from bench.backends.live.backend import LiveCluster
from bench.core.case import Plan
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import Recording
from faults.links import LOCALHOST, Address
from tools.network.backend import A_TO_B, BOTH_WAYS, Action, NetworkBackend

PATHS = {"node": "n2", "spawn": "app", "client_address": CLIENT}
"""The endpoint of host a on each path to host b, which is always the node n1."""
SOURCE = Address("127.0.0.2", 0)


class ClusterBackend(NetworkBackend):
    """The network under test, on one of the `PATHS`. A fault that the path lacks raises UnsupportedError."""

    def __init__(self, toxiproxy: Path, path: str) -> None:
        self._toxiproxy = toxiproxy
        self._path = path
        self._names = {"a": PATHS[path], "b": "n1"}
        self._cuts = contextlib.ExitStack()
        self._slowdowns = contextlib.ExitStack()

    def _open(self) -> None:
        for host, name in self._names.items():
            (self._folder / name).symlink_to(host)
        # The bench connects to the first client port to see that a node is up, so the observations use a second one.
        command = shlex.join([*self.command("{node}", LOCALHOST, "{probe.port}"), "{client.port}"])
        ports = '{ client = "clients", probe = "clients and peers" }'
        config = self._folder / "probe.toml"
        config.write_text(f"command = {json.dumps(command)}\nports = {ports}\n")
        members = ("n1", "n2") if self._path == "node" else ("n1",)
        plan = Plan(system=str(config), nodes=members, members=members)
        manifest = Manifest(kind=RunKind.TEST, name=self._path, backend="live", plan=plan)
        recording = self._end.enter_context(Recording(self._folder, manifest))
        self._cluster = LiveCluster(plan, recording, server=self._toxiproxy, needs=["power_loss"])
        self._end.enter_context(self._cluster)
        self._end.push(self._slowdowns)
        self._end.push(self._cuts)
        target = self._cluster.client_address("n1", "probe")
        if self._path != "client_address":
            target = next(own for own, public in self._cluster.network.address_map().items() if public == target)
        self.addresses = {"a": SOURCE, "b": target}

    def start(self, host: str) -> None:
        super().start(host)
        if host == "a":
            self.a.set_source(SOURCE.host)

    def launch(self, host: str, argv: Sequence[str]) -> None:
        name = self._names[host]
        if name == CLIENT:
            self._client = self._end.enter_context(subprocess.Popen(argv))
            self._end.callback(self._client.kill)
        elif name in self._cluster.nodes or host in self._probes:
            self._cluster.start(name)
        else:
            self._cluster.spawn(name, argv)

    def kill(self, host: str) -> None:
        if self._names[host] == CLIENT:
            self._client.kill()
            self._client.wait()
        else:
            self._cluster.kill(self._names[host])

    def power_loss(self, host: str) -> None:
        if self._names[host] not in self._cluster.nodes:
            raise UnsupportedError("only a node can lose power")
        self._cluster.power_loss(self._names[host])

    def _links(self, links: Sequence[Link]) -> list[Link]:
        return [Link(self._names[source], self._names[target]) for source, target in links]

    def cut(self, links: Sequence[Link] = BOTH_WAYS, action: Action = "drop") -> None:
        mode = Mode.BLACKHOLE if action == "drop" else Mode.REFUSE
        self._cuts.enter_context(self._cluster.network.cutting(self._links(links), mode))

    def heal(self) -> None:
        self._cuts.close()

    def delay(self, seconds: float) -> None:
        self._slowdowns.enter_context(self._cluster.network.delayed(self._links(BOTH_WAYS), round(1000 * seconds)))

    def limit(self, rate_kib_s: int) -> None:
        self._slowdowns.enter_context(self._cluster.network.bandwidth_limited(self._links([A_TO_B]), rate_kib_s))

    def speed_up(self) -> None:
        self._slowdowns.close()
