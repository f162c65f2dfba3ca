"""The key-value workloads. They differ in their generators, and share their requests, final reads and checks.

* `requests`, `generators`: what clients send.
* `durability`: acknowledged writes survive.
* `anomalies`: the classification of a wrong read.
* `sessions`: stale reads return written values and never go back, and batch reads are atomic.
* `linearizability`: the history is linearizable. Uses `model` and `log_order`.
* `unrecorded`: what the history proves if other clients have written too.
* `histories`: the history by key.
* `freshness`: which writes a read must reflect.
"""

from functools import partial

from bench.core.checker import Checker, Final, Reads, Scope
from bench.core.operations import Operation
from bench.core.verdict import Check
from bench.core.workload import Workload
from bench.workloads.key_value import generators, sessions
from bench.workloads.key_value.durability import acknowledged_writes_survive, unread_keys
from bench.workloads.key_value.linearizability import linearizable
from bench.workloads.key_value.requests import REQUEST_TYPES, Cas, Delete, Freshness, Get, GetAll, Put
from bench.workloads.key_value.unrecorded import check_unaffected_part, without_uncheckable_reads


def _checker(check: Check, final: Final) -> Checker:
    return Checker(check, Reads.VALUES, Scope.RUN, final, examines=without_uncheckable_reads)


STALE_READS = _checker(sessions.stale_reads_were_written, Final.ALL)


def _rewrite(key: str, text: str | None, last: Operation | None) -> Cas | Delete:
    index = last.modify_index if last is not None else None
    return Delete(key, index) if text is None else Cas(key, text, index or 0)


_workload = partial(
    Workload,
    unread=unread_keys,
    write=Put,
    rewrite=_rewrite,
    read=lambda key: Get(key, Freshness.LINEARIZABLE),
    read_copy=lambda keys: Get(keys[0]) if len(keys) == 1 else GetAll(tuple(keys)),
    checkers=(
        _checker(acknowledged_writes_survive, Final.VIOLATIONS),
        _checker(linearizable, Final.ALL),
        STALE_READS,
        _checker(sessions.reads_never_go_back, Final.ALL),
        _checker(sessions.batch_reads_are_atomic, Final.ALL),
    ),
    despite_other_clients=check_unaffected_part,
    request_types=REQUEST_TYPES,
)
PLAIN = ("put", "get", "strong_consistency")
CAS = (*PLAIN, "cas")
BATCHES = ("set_all", "delete_all", "get_all")
"""The further capabilities for atomic requests on several keys."""
KEY_VALUE = (
    _workload(name="keys", generator=lambda client, _: generators.distinct_writes(client, 0), needs=PLAIN),
    _workload(name="plain", generator=generators.plain, needs=PLAIN),
    _workload(name="register", generator=generators.register, needs=CAS),
    _workload(name="append", generator=generators.lists, needs=CAS),
    _workload(name="counter", generator=generators.counters, needs=CAS),
    _workload(name="set", generator=generators.sets, needs=CAS),
    _workload(name="batches", generator=generators.batches, needs=PLAIN + BATCHES),
    _workload(name="bulk", generator=generators.bulk, needs=PLAIN + BATCHES),
    _workload(name="mixed", generator=generators.mixed, needs=(*CAS, "delete", *BATCHES)),
)
"""Simplest first."""
