"""The losses that damage to one node's file can explain."""

from __future__ import annotations

from bench.checkers.damage import objects_at_risk
from bench.checkers.logs import errors_in_logs
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import FileDamaged, Killed, LoggedError, Record, Started
from bench.core.verdict import Verdict
from bench.workloads.key_value.requests import Get, Put

DAMAGE = FileDamaged(20.0, "n1", "log", 0, 1)


def put(key: str, at_s: float) -> Operation:
    return Operation(0, "n2", Put(key, "value"), Response(Outcome.OK), at_s, at_s + 0.1)


def get(node: str, key: str, value: str | None) -> Operation:
    return Operation(0, node, Get(key), Response(Outcome.OK, result=value), 30.0, 30.1)


def at_risk(*operations: Operation, before: tuple[Record, ...] = ()) -> set[str]:
    history = (put("old", 10.0), put("recent", 19.5), *operations)
    return objects_at_risk(Evidence(history, {}, (*before, Killed(20.0, "n1"), DAMAGE, Started(22.0, "n1"))), DAMAGE)


def test_only_recent_writes_are_at_risk() -> None:
    assert at_risk(get("n2", "recent", None)) == {"recent"}


def test_writes_that_another_node_missed_are_at_risk() -> None:
    assert at_risk(before=(Killed(5.0, "n3"), Started(18.0, "n3"))) == {"old", "recent"}


def test_commit_without_the_damaged_node_ends_the_risk() -> None:
    assert not at_risk(put("meanwhile", 21.0))


def test_write_that_the_other_nodes_kept_is_not_at_risk() -> None:
    assert not at_risk(get("n1", "recent", None), get("n2", "recent", "value"), get("n3", "recent", "value"))


def test_value_that_no_client_wrote_is_never_excused() -> None:
    assert not at_risk(get("n1", "recent", "valuf"))


def test_panic_of_another_node_is_unknown_while_writes_are_at_risk() -> None:
    panics = (LoggedError(500.0, node, "panic: index out of range", True, False, "") for node in ("n1", "n3"))
    evidence = Evidence((put("recent", 19.5),), {}, (Killed(20.0, "n1"), DAMAGE, Started(22.0, "n1"), *panics))
    assert [(it.nodes, it.verdict) for it in errors_in_logs(evidence)] == [(("n3",), Verdict.UNKNOWN)]
