"""INVALID holds a system only to docs/reference/contract.md and to its own claims."""

from collections.abc import Iterable
from pathlib import Path
from random import Random

import pytest

from bench.checkers.crashes import no_node_crashes
from bench.checkers.linearizability.checker import check_linearizable
from bench.checkers.statuses import statuses_are_consistent
from bench.core.checker import Final, Reads
from bench.core.evidence import Evidence
from bench.core.operations import Join, Leave, Operation, Outcome, Request, Response
from bench.core.timeline import Exited, Record, Started, Status
from bench.core.verdict import CheckResult, Verdict, combined
from bench.runs.checking import check_all
from bench.systems.bundled.konsul import KonsulDefinition
from bench.systems.config.schema import GUARANTEES
from bench.systems.spec import SystemSpec
from bench.verdicts.table import BUILT_IN
from bench.workloads import WORKLOADS
from bench.workloads.key_value import KEY_VALUE
from bench.workloads.key_value.linearizability import calls_of, kv, linearizable
from bench.workloads.key_value.requests import NO_KEY, Delete, DeleteAll, Freshness, Get, Item, Put
from bench.workloads.key_value.sessions import reads_never_go_back
from faults.errors import UserError
from tests.docs import PAGES
from tests.unit.bench.checkers.lax_stores import Keys, Lists, Log, Queue
from tests.unit.bench.operations import CLIENTS, LOST, done, fresh, operation, read

CLIENT_COUNT = 3
STEPS = 600
PUT = done(1, Put("k", "a"), 5)
DELETE = done(2, Delete("k"), 6)
NOT_FOUND = operation(3, Delete("k"), Response(Outcome.FAILED, NO_KEY))


def claiming(history: Iterable[Operation], **claims: str) -> Evidence:
    return Evidence(tuple(history), {}, (), guarantees=claims)


def serve(store: object, request: Request) -> Response:
    result = getattr(store, request.function)(*request.client_arguments())
    return request.response_to(result, dir(store))


def run_once(workload: str, store: object) -> list[Operation]:
    """Return a history of overlapping requests. Some fail, and some time out and take effect much later or never."""
    rng = Random(0)
    generators = [WORKLOADS[workload].generator(client, rng) for client in range(CLIENT_COUNT)]
    requests = [next(generator) for generator in generators]
    delayed: list[Request] = []
    history = []
    for step in range(STEPS):
        client = step % CLIENT_COUNT
        request = requests[client]
        if delayed and rng.random() < 0.02:
            serve(store, delayed.pop())
        if rng.random() < 0.03:
            delayed.append(request)
            response = LOST
        elif rng.random() < 0.05:
            response = Response(Outcome.FAILED, "not the leader")
        else:
            response = serve(store, request)
        node = rng.choice(("n1", "n2", "n3"))
        history.append(Operation(client, node, request, response, step + rng.random(), step + 1 + rng.random()))
        requests[client] = generators[client].send(history[-1])
    return history


@pytest.mark.parametrize("workload", [workload.name for workload in KEY_VALUE if workload.name != "bulk"])
def test_a_store_of_keys_may_use_every_freedom(workload: str) -> None:
    store = Keys(Random(0))
    history = run_once(workload, store)
    keys = sorted({key for op in history for key in op.request.objects})
    for at_s, key in enumerate(keys, 2 * STEPS):
        request = Get(key, Freshness.LINEARIZABLE)
        history.append(operation(at_s, request, serve(store, request)))
    evidence = claiming(history)
    results = [check(evidence) for check in CLIENTS]
    assert {result.verdict for result in results} == {Verdict.VALID, Verdict.SKIPPED}, results


def results_without_final_reads(workload: str, evidence: Evidence) -> list[CheckResult]:
    checkers = (checker for checker in WORKLOADS[workload].checkers if checker.final is Final.ALL)
    return [result for checker in checkers for result in checker.results(evidence)]


@pytest.mark.parametrize(
    ("workload", "store"), [("eventual", Keys), ("log", Log), ("queue", Queue), ("transactions", Lists)]
)
def test_a_store_of_another_workload_may_use_its_freedoms(workload: str, store: type) -> None:
    evidence = claiming(run_once(workload, store(Random(0))), isolation="serializable")
    results = results_without_final_reads(workload, evidence)
    assert {result.verdict for result in results} - {Verdict.SKIPPED} == {Verdict.VALID}, results


@pytest.mark.parametrize(
    ("workload", "store", "claim", "broken"),
    [
        ("mixed", Keys, {"deletes": "strict"}, "linearizable"),
        ("mixed", Keys, {"monotonic_reads": "stale"}, "reads_never_go_back"),
        ("queue", Queue, {"delivery": "exactly-once"}, "no_message_is_duplicated"),
        ("transactions", Lists, {"isolation": "strict-serializable"}, "transactions_are_isolated"),
    ],
)
def test_the_same_store_is_invalid_if_it_claims_more(
    workload: str, store: type, claim: dict[str, str], broken: str
) -> None:
    evidence = claiming(run_once(workload, store(Random(0))), **claim)
    results = results_without_final_reads(workload, evidence)
    assert [result.check for result in results if result.verdict is Verdict.INVALID] == [broken]


@pytest.mark.parametrize(
    ("history", "by_default", "if_strict"),
    [
        pytest.param([PUT, DELETE, NOT_FOUND], "VALID", "VALID", id="a missing key is refused"),
        pytest.param([PUT, DELETE, done(3, Delete("k"), 7)], "VALID", "INVALID", id="it gets a new version"),
        pytest.param([PUT, DELETE, done(3, Delete("k"), 6)], "VALID", "INVALID", id="it gets the current version"),
        pytest.param([PUT, done(2, DeleteAll((Item("j"),)), 5)], "VALID", "INVALID", id="so does a batch"),
        pytest.param([PUT, NOT_FOUND], "INVALID", "INVALID", id="an existing key is refused"),
        pytest.param([PUT, DELETE, fresh(3, "k", "a")], "INVALID", "INVALID", id="the key stays"),
        pytest.param([PUT, done(2, Delete("k"), 4)], "INVALID", "INVALID", id="the version goes back"),
        pytest.param([PUT, DELETE, done(3, Delete("k", 5), 7)], "INVALID", "INVALID", id="a condition is ignored"),
    ],
)
def test_deletes_are_strict_only_if_claimed(history: list[Operation], by_default: str, if_strict: str) -> None:
    assert linearizable(claiming(history)).verdict == by_default
    assert linearizable(claiming(history, deletes="strict")).verdict == if_strict
    assert check_linearizable(list(calls_of(history)), kv).verdict == by_default  # A history file has no claims.


@pytest.mark.parametrize(
    ("claim", "after_fresh", "after_stale"),
    [("none", "SKIPPED", "SKIPPED"), ("stale", "VALID", "INVALID"), ("all", "INVALID", "INVALID")],
)
def test_reads_are_monotonic_only_as_claimed(claim: str, after_fresh: str, after_stale: str) -> None:
    for newer, verdict in (fresh(3, "k", "b"), after_fresh), (read(3, "k", "b"), after_stale):
        history = [PUT, done(2, Put("k", "b"), 7), newer, read(4, "k", "a")]
        assert reads_never_go_back(claiming(history, monotonic_reads=claim)).verdict == verdict


def reports(at_s: float, node: str, role: str, term: int) -> Status:
    return Status(at_s, node, at_s, role, term, 0, "", ("n1", "n2", "n3"))


LEAVE = done(1, Leave("n3"), 5)
JOIN = done(1, Join("n1"), 5)
LED = reports(0.5, "n1", "Leader", 2)
BROKEN_CLAIMS: list[tuple[str, list[Operation], list[Record]]] = [
    ("leaders", [], [LED, reports(2, "n2", "Leader", 3), reports(3, "n1", "Leader", 2)]),
    ("role_and_term", [], [LED, reports(2, "n2", "Leader", 3), reports(3, "n1", "Leader", 3)]),
    ("persisted_terms", [], [reports(1, "n1", "Follower", 2), Started(2, "n1"), reports(3, "n1", "Follower", 1)]),
    ("removed_nodes", [JOIN], [LED, Started(2, "n1"), reports(3, "n1", "Follower", 1)]),
    ("removed_nodes", [LEAVE], [Started(0, "n3"), Exited(3, "n3", 0)]),
]


@pytest.mark.parametrize(("broken", "history", "timeline"), BROKEN_CLAIMS)
def test_a_node_is_held_to_each_claim_only_if_the_system_makes_that_one(
    broken: str, history: list[Operation], timeline: list[Record]
) -> None:
    def is_violated(claims: dict[str, str]) -> bool:
        evidence = Evidence(tuple(history), {}, tuple(timeline), guarantees=claims)
        return combined(check_all([no_node_crashes, statuses_are_consistent], evidence)).is_violation

    others = dict(KonsulDefinition.guarantees)
    assert is_violated({broken: others.pop(broken)})
    assert not is_violated(others)


def test_a_config_claims_only_what_it_states(tmp_path: Path) -> None:
    def claims_of(name: str, keys: str) -> object:
        file = tmp_path / f"{name}.toml"
        file.write_text(f'command = "mydb {{client}} {{peer}} {{peers}}"\n{keys}')
        return SystemSpec.parse(str(file)).definition.guarantees

    assert claims_of("silent", "") == {}
    bundled = "".join(f'{key} = "{value}"\n' for key, value in KonsulDefinition.guarantees.items())
    assert claims_of("bundled", bundled) == KonsulDefinition.guarantees
    assert bundled in PAGES["docs/reference/contract.md"]
    with pytest.raises(UserError, match="cannot run outside the cluster"):
        claims_of("both", 'client = "client.py"\njoin_arguments = ""\nremoved_nodes = "keep-running"')
    with pytest.raises(UserError, match="there are none, stale, all"):
        claims_of("wrong", 'monotonic_reads = "yes"')


def test_the_contract_names_every_claim_and_every_check_of_workloads_and_traces() -> None:
    names = [*GUARANTEES, *(name for name in BUILT_IN if BUILT_IN[name].reads in (Reads.VALUES, Reads.TRACES))]
    assert [name for name in names if f"`{name}" not in PAGES["docs/reference/contract.md"]] == []
