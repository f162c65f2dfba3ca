"""The model as a stand-in for a toy's processes. It reads the toy's system config, and a test breaks single nodes.

    with modelled():
        run = run_register(tmp_path, lambda cluster: turn_on(cluster, "n3", "refuses"))

Without that block, the same call runs real processes. tests/live/results/test_agreement.py compares the two.
"""

import signal
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from typing import Any

from bench.cluster.backend.state import Recorder
from bench.core.case import Plan
from bench.core.operations import Outcome, Request, Response
from bench.core.status import NodeStatus
from bench.systems.config.definition import Definition
from bench.systems.spec import SystemSpec
from tests.model import lists
from tests.model.backend import ModelBackend, in_place_of_processes
from tests.model.system import Bug, Design, Shape

MODES = {
    "dead": "exits at every start",
    "segfaults": "prints a sanitizer's report and dies of SIGSEGV at a client's write, until its next start",
    "panics": "logs a panic at each write of a client, and keeps running",
    "forgets": "deletes all data when it starts",
    "loads_late": "hides all older data for 5 s when it starts",
    "diverges": "reports a digest of its own",
    "usurps": "reports that it leads",
    "redirects": "redirects its clients",
    "refuses": "refuses its clients",
    "wedged": "refuses its clients until its next start",
    "deaf": "refuses its peers until its next start",
    "coordinates_only": "refuses its peers, but counts itself in the quorum of its own clients",
    "evicted": "refuses its clients, and the others drop it from their members",
    "needs_all": "serves only if all nodes respond",
    "disowns": "applies its clients' writes, and reports that it has refused them",
    "read_only": "refuses all writes",
    "unreadable": "refuses all reads",
    "partly_unreadable": "refuses each read that would return more than the oldest few elements",
    "empty": "returns no elements",
    "patchy": "refuses to read the keys k1 to k8, and has lost k9",
}
"""The ways in which a node can be broken. The system config's variable MODE turns one on for all nodes."""
ENDED_BY_A_START = {"segfaults", "wedged", "deaf"}
REFUSED = Response(Outcome.FAILED, "refused")


def modelled(bug: Bug | None = None, *, n3_restarts_as: str = "") -> AbstractContextManager[None]:
    """Run the block's live clusters on the model.

    `bug` affects only the views, until its victim restarts. n3 gets the mode `n3_restarts_as` at its second start.
    """
    return in_place_of_processes(partial(ToyBackend, bug, n3_restarts_as))


class ToyBackend(ModelBackend):
    """A cluster in which each node serves every workload while it reaches a majority."""

    def __init__(self, bug: Bug | None, n3_restarts_as: str, plan: Plan, recorder: Recorder, **options: Any) -> None:
        definition = SystemSpec.parse(plan.system).definition
        assert isinstance(definition, Definition)
        design = Design(
            Shape.FORWARDING,
            nodes=len(plan.nodes),
            bug=bug,
            fields=frozenset(definition.defined_names),
            lists_live_members=definition.why_unsupported("drops_peers") is None,
        )
        self._last_read_s = 0.0
        super().__init__(design, plan, recorder, **options)
        self._n3_restarts_as = n3_restarts_as
        self.store = lists.Store()
        self._hidden = lists.Store()
        self._hidden_until_s = 0.0
        self.modes = {node: {definition.config.env.get("MODE", "")} for node in plan.nodes}

    @property
    def now_s(self) -> float:
        """A time that never repeats, as on a real clock.

        The checks recognise the recovery phase's outage by its start.
        """
        self._last_read_s = max(super().now_s, self._last_read_s + 1e-9)
        return self._last_read_s

    def on_start(self, node: str) -> None:
        self.system.cure(node)  # A toy keeps its members in memory.
        modes = self.modes[node]
        modes -= ENDED_BY_A_START
        if node == "n3" and self.processes.starts[node] > 1:
            modes.add(self._n3_restarts_as)
        if "forgets" in modes:
            self.store.lists.clear()
        if "loads_late" in modes:
            self._hidden.lists.update(self.store.lists)
            self._hidden_until_s = self.now_s + 5
            self.store.lists.clear()
        if "dead" in modes:
            self._on_exit(node, 1, "cannot replay the log")

    def read_status(self, node: str, key: str = "") -> NodeStatus | None:
        status = super().read_status(node, key)
        if status is None:
            return None
        if "usurps" in self.modes[node]:
            status = replace(status, role="Leader", leader=node)
        if "applied_index" in self._design.fields:
            status = replace(status, applied_index=1)
        return replace(status, addresses={name: name for name in status.members if "evicted" not in self.modes[name]})

    def _digest(self, node: str, index: int) -> str:
        return node if "diverges" in self.modes[node] else "same"

    def _respond(self, node: str, request: Request, invoked_s: float) -> Response:
        modes = self.modes[node]
        if "redirects" in modes:
            return REFUSED._replace(redirect_to="n1")
        if modes & {"refuses", "wedged", "evicted"}:
            return REFUSED
        if request.function == "put" and "panics" in modes:
            self._errors.scan(node, ["panic: index out of range"])
        if request.function == "put" and "segfaults" in modes:
            self._on_exit(node, -signal.SIGSEGV, "==1==ERROR: AddressSanitizer: heap-use-after-free")
            return Response(Outcome.UNKNOWN, "connection reset")
        if not self._has_quorum(node):
            return Response(Outcome.UNKNOWN, "too few nodes respond")
        while self._hidden.lists and self.now_s > self._hidden_until_s:
            key, elements = self._hidden.lists.popitem()
            self.store.lists[key] = elements | self.store.lists.get(key, {})
        function = getattr(lists, request.function)
        try:
            result = function(lists.Replica(self.store, modes), *request.client_arguments())
        except lists.RefusedError:
            return REFUSED
        if request.function == "put" and "disowns" in modes:
            return REFUSED
        return request.response_to(result, functions=())

    def _has_quorum(self, node: str) -> bool:
        running = filter(self.processes.is_running, self._links.reachable[node])
        responding = [peer for peer in running if "deaf" not in self.modes[peer]]
        responding = [peer for peer in responding if peer == node or "coordinates_only" not in self.modes[peer]]
        needed = len(self.nodes) if "needs_all" in self.modes[node] else len(self.nodes) // 2 + 1
        return len(responding) >= needed
