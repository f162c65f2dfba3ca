"""The commands of the control API for a cluster that belongs to a running test."""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from bench.backends.live.backend import LiveCluster
from bench.control.command_table import COMMANDS
from bench.control.commands import CommandHandler, Commands
from bench.core.cluster_status import ClusterStatus
from bench.core.status import NodeStatus
from bench.core.timeline import DumpReason, StacksDumped
from bench.systems.stacks.runtimes import needs_gdb
from faults.errors import UserError
from faults.kinds import Pause

NEEDS_PAUSE = "gdb stops a native program for a second or two; pass a node and --name, to record that as a pause"


class CommandsOfTest(Commands):
    """The commands beside a test, whose name `current_test` returns.

    Observing the cluster adds no evidence for the checks. A fault or request is recorded like one of the test.
    """

    def __init__(self, cluster: LiveCluster, current_test: Callable[[], str]) -> None:
        super().__init__(cluster, on_down=lambda _: None)
        self._current_test = current_test

    def _command(self, name: str) -> CommandHandler:
        kind, perform = super()._command(name)

        def change(request: msgspec.Struct) -> dict[str, Any]:
            if refusal := COMMANDS[name].refusal_in_test:
                raise UserError(refusal)
            with self._cluster.injector.outside_changes.admitted():
                self._cluster.annotate(f"a command from outside the test: {name}")
                return perform(request)

        return kind, perform if COMMANDS[name].only_observes else change

    def status(self, *, scan_bypasses: bool = True) -> ClusterStatus:
        """Return the status with the test's name. Only the run decides when to scan for bypasses."""
        status = super().status(scan_bypasses=False)
        status["test"] = self._current_test()
        status["workloads"] = []
        status["why_no_workloads"] = COMMANDS["workload"].refusal_in_test
        return status

    def _statuses(self) -> dict[str, NodeStatus | None]:
        return {node: self._backend.read_status(node) for node in self._cluster.nodes}

    def _dump(self, nodes: Sequence[str], *, may_pause: bool) -> list[StacksDumped]:
        """Dump the stacks. An unrecorded stop by gdb would look like an outage, so it is recorded as a pause."""
        backend = self._backend
        running = list(filter(self._cluster.is_running, nodes or self._cluster.nodes))
        native = [node for node in running if self._needs_gdb(node)]
        others = [node for node in running if node not in native]
        dumps = backend.stacks.dump(DumpReason.COMMAND, others) if others else []
        if may_pause:
            return [*dumps, *map(self._dump_paused, native)]
        omitted = [StacksDumped(backend.now_s, node, DumpReason.COMMAND, problem=NEEDS_PAUSE) for node in native]
        return [*dumps, *omitted]

    def _needs_gdb(self, node: str) -> bool:
        return not self._backend.system.has_own_stacks and needs_gdb(self._backend.processes[node].pids())

    def _dump_paused(self, node: str) -> StacksDumped:
        injector = self._cluster.injector
        pause = Pause(node)
        with injector.outside_changes.admitted():
            self._cluster.annotate("a command from outside the test: stacks")
            injector.begin(pause, must_hit=False)
            try:
                with self._backend.processes.faults.lock:
                    return self._backend.stacks.dump_node(DumpReason.COMMAND, node)
            finally:
                injector.heal([node], lambda fault: fault is pause)
