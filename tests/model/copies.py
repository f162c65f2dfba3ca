"""A store on the model whose linearizable reads are always right, and whose follower n2 has a copy of its own."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from bench.api import Access, Cluster, Delete, Outcome, Put
from bench.cluster.backend.state import Recorder
from bench.core.case import Plan
from bench.core.operations import Request, Response
from bench.core.status import NodeStatus
from bench.core.timeline import Converged, select
from bench.runs.result import Run
from bench.workloads.key_value.requests import GetAll
from tests.model.backend import in_place_of_processes
from tests.model.toy import REFUSED, ToyBackend
from tests.runs import run_test

CLIENT = """
def connect(host, port, timeout_s): ...
def put(db, key, value): ...
def cas(db, key, value, expected): ...
def delete(db, key, expected): ...
def get(db, key, linearizable): return db.get(key, linearizable)
"""
LEADER = "def leader(db): ...\n"
GET_ALL = "def get_all(db, keys): ...\n"
FUNCTIONS = ["", GET_ALL, LEADER]
STATUS = f"{GET_ALL}def status(db): ..."
INDEXES = 'status = { leader = "l", last_index = "i", commit_index = "c", applied_index = "a" }\n'
ASYNCHRONOUS = 'synchronous_replication = "false"\n'
IN_DOUBT = "stock"
"""The key whose write gets no response."""
WRONG_LOCAL_READS = {"wrong_path": Response(Outcome.OK), "wrong_flag": Response(Outcome.UNKNOWN, "status 400")}


class Entry(NamedTuple):
    key: str
    value: str | None
    version: int
    at_s: float


class Follower(ToyBackend):
    """A store with one log, whose linearizable reads are always right. `behaviour` decides what n2 applies.

    With "ignores_deletion", n3 has that bug too.
    """

    def __init__(self, behaviour: str, plan: Plan, recorder: Recorder, **options: Any) -> None:
        super().__init__(None, "", plan, recorder, **options)
        self._behaviour = behaviour
        self._log: list[Entry] = []

    def _respond(self, node: str, request: Request, invoked_s: float) -> Response:
        key = request.objects[0]
        if isinstance(request, Put | Delete):
            if key == IN_DOUBT:
                return Response(Outcome.UNKNOWN, "timeout")
            return Response(Outcome.OK, modify_index=self._append(key, request.items[0].value))
        log = self._log
        followers = ("n2", "n3") if self._behaviour == "ignores_deletion" else ("n2",)
        if request.access is Access.STALE_READ and self._behaviour in WRONG_LOCAL_READS:
            return WRONG_LOCAL_READS[self._behaviour]
        if self._behaviour == "all_lag" and request.access is Access.STALE_READ:
            log = [entry for entry in log if entry.at_s < self.now_s - 15]
        if self._behaviour == "all_refuse_a_key" and request.access is Access.STALE_READ and key == "session":
            return REFUSED
        is_forwarded = self._behaviour == "forwards_single_reads" and not isinstance(request, GetAll)
        if node in followers and request.access is Access.STALE_READ and not is_forwarded:
            if self._refuses(request):
                return REFUSED
            if self._behaviour == "commits_late" and all(entry.key != IN_DOUBT for entry in log):
                self._append(IN_DOUBT, "11")
            log = self._applied()
        state = {entry.key: entry for entry in log}
        if isinstance(request, GetAll):
            return Response(Outcome.OK, result={key: state[key].value for key in request.keys if key in state})
        if key not in state or state[key].value == "expires":
            return Response(Outcome.OK)
        return Response(Outcome.OK, result=state[key].value, modify_index=state[key].version)

    def read_status(self, node: str, key: str = "") -> NodeStatus | None:
        status = super().read_status(node, key)
        if status is None or not self.supports("applied_index"):
            return status
        index = len(self._log)
        applied = len(self._applied()) if node == "n2" else index
        return replace(status, last_index=index, commit_index=index, applied_index=applied)

    def _refuses(self, request: Request) -> bool:
        last = self._log[-1]
        return {
            "refuses": True,
            "refuses_later": self.now_s > 15,
            "refuses_at_last": self._has_converged(),
            "refuses_a_key": "price" in request.objects,
            "refuses_while_behind": last.at_s > self.now_s - 1,
            "refuses_while_far_behind": last.at_s > self.now_s - 6,
            "refuses_the_last_write": last.key in request.objects,
            "loads": self.now_s < 15,
        }.get(self._behaviour, False)

    def _append(self, key: str, value: str | None) -> int:
        self._log.append(Entry(key, value, len(self._log) + 1, self.now_s))
        return len(self._log)

    def _has_converged(self) -> bool:
        return any(select(self.timeline, Converged))

    def _applied(self) -> list[Entry]:
        log = self._log
        without_overwrite = [entry for entry in log if entry.value != "12"]
        return {
            "ignores_overwrite": without_overwrite,
            "refuses_at_last": without_overwrite,
            "refuses_while_behind": without_overwrite,
            "is_a_witness": [],
            "catches_up_at_last": log if self._has_converged() else without_overwrite,
            "ignores_deletion": [entry for entry in log if entry.value is not None],
            "keeps_uncommitted": [*log, Entry(IN_DOUBT, "11", 99, 0.0)],
            "miscounts": [entry._replace(version=77) if entry.key == "price" else entry for entry in log],
            "stops": log[:1],
            "refuses_later": log[:1],
            "has_a_backlog": log[: int(self.now_s / 4)],
            "awaits_tcp": log if self.now_s > 58 else log[:1],
            "forwards_single_reads": [entry for entry in log if entry.at_s < self.now_s - 15],
            "lags": [entry for entry in log if entry.at_s < self.now_s - 15],
            "awaits_next_write": log[:-1],
            "applies_in_parallel": [entry for entry in log if entry.key != "price" or entry.at_s < self.now_s - 8],
            "stores_a_part": [entry for entry in log if entry.version % 3],
        }.get(self._behaviour, log)


def write_config(folder: Path, functions: str = "", config: str = "") -> Path:
    (folder / "client.py").write_text(CLIENT + functions)
    system = folder / "store.toml"
    system.write_text(f'command = "true {{client.port}}"\nclient = "client.py"\n{config}')
    return system


def run_on_copies(
    test: Callable[[Cluster], None], behaviour: str, folder: Path, functions: str = "", config: str = ""
) -> Run:
    system = write_config(folder, functions, config)
    with in_place_of_processes(partial(Follower, behaviour)):
        return run_test(test, folder / "runs", system=str(system), diagnose=False)
