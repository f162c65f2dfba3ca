"""Helpers that start node processes directly, with KONSUL_* variables and free ports."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import requests

from bench.backends.live.ports import Ports
from bench.backends.live.waiting import wait_until
from tests import forked

DEADLINE_S = 30.0
BASE = 22000
NODE = ("-m", "node")


class Shell:
    """One folder in which several nodes are started."""

    def __init__(self, folder: Path, ports: Ports) -> None:
        self.folder = folder
        self.ports = ports
        self._running = ExitStack()

    def free_port(self) -> int:
        return self.ports.first_free(BASE).port

    def environment(self, **variables: str) -> dict[str, str]:
        clean = {name: value for name, value in os.environ.items() if not name.startswith("KONSUL_")}
        return {**clean, "KONSUL_METRICS_PORT": "off", **variables}

    def start(
        self, node_id: str, raft_port: int, command: Sequence[str] = NODE, /, **variables: str
    ) -> tuple[forked.Process, str]:
        """Start a node, and return its process and the HTTP address that it printed."""
        environment = self.environment(
            KONSUL_RAFT_ENABLED="true",
            KONSUL_RAFT_NODE_ID=node_id,
            KONSUL_RAFT_ADVERTISE_ADDR=f"127.0.0.1:{raft_port}",
            **variables,
        )
        process = self._running.enter_context(forked.started(*command, cwd=self.folder, env=environment))
        wait_until(lambda: process.stdout() or process.poll() is not None, f"{node_id} has started")
        match = re.search(r"HTTP on (http://\S+?),", process.stdout())
        assert match is not None, process.stderr()
        return process, match.group(1)

    def refused(self, **variables: str) -> str:
        """Start a node that must refuse to run, and return its error message."""
        result = forked.run_python(*NODE, cwd=self.folder, env=self.environment(**variables), timeout=DEADLINE_S)
        assert result.returncode == 2, result
        assert len(result.stderr.splitlines()) == 1, result.stderr
        return result.stderr

    def end(self) -> None:
        self._running.close()


def leader_of(url: str) -> str | None:
    response = requests.get(f"{url}/cluster/leader", timeout=5)
    leader = response.json().get("leader_id")
    return None if leader is None else str(leader)


class Cluster:
    """A cluster of n1, n2 and so on. n1 bootstraps it and the others join."""

    def __init__(self, shell: Shell, size: int, **variables: str) -> None:
        self.shell = shell
        self.variables = variables
        self.ports: dict[str, int] = {}
        self.processes: dict[str, forked.Process] = {}
        self.urls: dict[str, str] = {}
        self.start("n1")
        wait_until(lambda: leader_of(self.urls["n1"]), "n1 leads alone")
        for number in range(2, size + 1):
            self.start(f"n{number}")
            self.add(f"n{number}")

    def start(self, name: str) -> None:
        """Start or restart a node."""
        port = self.ports.setdefault(name, self.shell.free_port())
        bootstrap = {"KONSUL_RAFT_BOOTSTRAP": "true"} if name == "n1" else {}
        trace = {"KONSUL_RAFT_TRACE_FILE": f"{name}.trace"}
        self.processes[name], self.urls[name] = self.shell.start(name, port, **self.variables, **bootstrap, **trace)

    def kill(self, name: str) -> None:
        self.processes[name].kill()

    def call(self, name: str, method: str, path: str, body: Any = None) -> requests.Response:
        return requests.request(method, self.urls[name] + path, json=body, timeout=30)

    def join(self, name: str, **changes: str) -> requests.Response:
        body = {"node_id": name, "address": f"127.0.0.1:{self.ports.get(name, 1)}", **changes}
        return self.call(self.leader(), "POST", "/cluster/join", body)

    def leader(self) -> str:
        """Wait for a node that reports itself leader, and return its name."""
        return str(wait_until(self._leader_now, "a leader"))

    def leadership(self) -> tuple[str, int] | None:
        """Return the leader and its term, if all nodes follow it."""
        leader = self.leader()
        is_followed = all(leader_of(url) == leader for url in self.urls.values())
        return (leader, self.status(leader)["stats"]["term"]) if is_followed else None

    def add(self, name: str, **changes: str) -> None:
        """Repeat `join` until it succeeds."""
        wait_until(lambda: self.join(name, **changes).status_code == 200, f"{name} has joined")

    def _leader_now(self) -> str | None:
        running = [name for name, process in self.processes.items() if process.poll() is None]
        for name in running:
            try:
                if self.call(name, "GET", "/cluster/leader").json().get("is_self"):
                    return name
            except requests.RequestException:
                continue
        return None

    def status(self, name: str) -> dict[str, Any]:
        status = self.call(name, "GET", "/cluster/status").json()
        assert isinstance(status, dict)
        return status

    def members(self, name: str) -> list[str]:
        return [peer["id"] for peer in self.status(name)["peers"]]

    def metric(self, name: str, sample: str) -> float:
        """Return the value of the first sample with this prefix, or 0 if there is none."""
        text = self.call(name, "GET", "/metrics").text
        return next((float(line.rpartition(" ")[2]) for line in text.splitlines() if line.startswith(sample)), 0.0)

    def wait_until_converged(self, *names: str) -> None:
        def converged() -> bool:
            statuses = [self.status(name) for name in names]
            return len({(status["applied_index"], status["stats"]["log_digest"]) for status in statuses}) == 1

        wait_until(converged, f"{names} have applied the same log")
