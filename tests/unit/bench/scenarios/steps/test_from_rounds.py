"""The faults and requests of a round become the plain steps of a test."""

from bench.core.case import Case, PlannedRound, Rounds
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response, Transfer
from bench.core.steps import StartClients
from bench.core.timeline import FaultArmed, Killed, Record, RoundEnded, Started, Status, Triggered, UserCommand
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.core.violation import FailureSignature
from bench.scenarios.steps.codegen import write_steps
from bench.scenarios.steps.from_rounds import candidate_steps, steps_without_load
from bench.workloads.key_value.requests import Cas, Freshness, Get, Put
from faults.kinds import Cut, Kill, Pause, PowerLoss, SlowDisk, Trigger
from tests.unit.bench.records import NODES, active, in_order

CASE = Case(workload="register", body=Rounds(rounds=(PlannedRound("earlier"), PlannedRound("failing"))))
WRITE = Operation(0, "n2", Cas("key-53", "54.", 0), Response(Outcome.OK), 12.0, 12.1)
READ = Operation(1, "n1", Get("key-53", Freshness.LINEARIZABLE), Response(Outcome.OK), 12.15, 12.2)
BEFORE = (
    *(Started(0, node) for node in NODES),
    Status(1, "n1", 1, "Leader", 1),
    *active(Pause("n3"), 3, 4),
    RoundEnded(9, 2, PlannedRound("earlier")),
    RoundEnded(40, 9.5, PlannedRound("failing")),
)


def bodies(result: CheckResult, *timeline: Record) -> list[list[str]]:
    evidence = Evidence((WRITE, READ), {}, in_order(*BEFORE, *timeline))
    return [write_steps(steps, 3) for steps in candidate_steps(result, evidence, CASE)]


def test_a_stale_read_has_the_faults_of_its_round_and_its_two_requests() -> None:
    result = CheckResult("check", Verdict.INVALID, "", 12.2).citing(WRITE, READ).named(Anomaly.STALE_READ)
    new_leader = Status(12.3, "n2", 12.3, "Leader", 2)
    with_requests, *_ = bodies(result, *active(Cut(sources=("n1",)), 10, 20), new_leader)
    assert with_requests == [
        "old_leader = cluster.wait_for_leader()",
        "cluster.network.isolate(old_leader)",
        "cluster.wait_for_leader(other_than=old_leader)",
        'cluster.put("x", "1")',
        'cluster.client(old_leader).get("x", consistent=True)',
    ]


def test_a_stale_read_of_an_interactive_run_needs_neither_its_clients_nor_later_faults() -> None:
    result = CheckResult("check", Verdict.INVALID, "", 12.2).citing(WRITE, READ).named(Anomaly.STALE_READ)
    timeline = in_order(
        *(Started(0, node) for node in NODES),
        Status(1, "n1", 1, "Leader", 1),
        UserCommand(2, 2, (StartClients("register", 3, 10),)),
        *active(Cut(sources=("n1",)), 10, 20),
        Status(12.3, "n2", 12.3, "Leader", 2),
        *active(Pause("n3"), 21, 22),
    )
    found = steps_without_load(result, Evidence((WRITE, READ), {}, timeline), CASE)
    assert write_steps(found, 3) == [
        "old_leader = cluster.wait_for_leader()",
        "cluster.network.isolate(old_leader)",
        "cluster.wait_for_leader(other_than=old_leader)",
        'cluster.put("x", "1")',
        'cluster.client(old_leader).get("x", consistent=True)',
    ]


def test_a_proof_before_the_first_round_has_its_requests_and_then_two_loads() -> None:
    result = CheckResult("check", Verdict.INVALID, "", 12.2).citing(WRITE, READ).named(Anomaly.STALE_READ)
    evidence = Evidence((WRITE, READ), {}, (RoundEnded(40, 20, PlannedRound("later")),))

    with_requests, light, heavy = (write_steps(steps, 3) for steps in candidate_steps(result, evidence, CASE))

    assert with_requests[-1] == 'cluster.client("n1").get("x", consistent=True)'
    assert "rate_per_s=10)" in light[0]
    assert "rate_per_s=100)" in heavy[0]


def test_a_triggered_fault_keeps_its_trigger_and_a_write_as_large_as_the_one_that_fired_it() -> None:
    trigger = Trigger("sync")
    large = Operation(2, "n1", Put("key-54", "5" * 9000), Response(Outcome.OK), 12.01, 12.3)
    timeline = (FaultArmed(11.98, 7, PowerLoss(("n1",), on=trigger)), Triggered(12.05, "n1", trigger, "sync log"))
    evidence = Evidence((WRITE, large), {}, in_order(*BEFORE, *timeline, *active(PowerLoss(("n1",)), 12.05, 13)))

    first, *_ = candidate_steps(CheckResult("check", Verdict.CRASH, "", 14), evidence, CASE)

    assert write_steps(first, 3) == [
        'cluster.put("x", "1")',
        "cluster.wait(1)",
        "leader = cluster.wait_for_leader()",
        'cluster.begin(PowerLoss([leader], on=Trigger(call="sync")))',
        'cluster.send(leader, Put(key="x", value="." * 9000))',
        "cluster.wait(1)",
    ]


def test_no_leader_is_awaited_while_all_nodes_are_down() -> None:
    result = CheckResult("check", Verdict.CRASH, "", 12.2).citing(READ)
    kills = [Killed(10.1, node) for node in NODES]
    starts = [Started(10.9, node) for node in NODES]
    body, *_ = bodies(result, *active(Kill(NODES), 10, 11), *kills, *starts, Status(10.95, "n1", 10.95, "Leader", 2))
    while_down = "\n".join(body).split("cluster.kill")[1].split("cluster.restart")[0]
    assert "wait_for_leader" not in while_down


def test_an_operators_request_that_has_failed_is_a_step_without_its_retries() -> None:
    attempts = [Operation(2, "n1", Transfer("n2"), Response(Outcome.FAILED), at_s, at_s + 0.1) for at_s in (11, 12)]
    evidence = Evidence(tuple(attempts), {}, in_order(*BEFORE))

    (found,) = candidate_steps(CheckResult("check", Verdict.OUTAGE, "", 23, since_s=13), evidence, CASE)

    assert write_steps(found, 3).count("cluster.client(leader).transfer(follower)") == 1


def test_an_outage_has_its_faults_under_load_for_long_enough_to_prove_it() -> None:
    result = CheckResult("check", Verdict.OUTAGE, "", 23, since_s=13, signature=FailureSignature("no writes"))
    faults = (*active(Kill("n2"), 10, 11), *active(SlowDisk("n2", 100), 13, 39))
    assert bodies(result, *faults) == [
        [
            "leader = cluster.wait_for_leader()",
            'cluster.start_clients("register", clients=6, rate=Rate(rate_per_s=10))',
            "cluster.wait(1)",
            "follower = cluster.others(leader)[0]",
            "cluster.kill(follower)",
            "cluster.wait(1)",
            "cluster.restart(follower)",
            "cluster.wait_under_load(2, writes=1)",
            "cluster.begin(SlowDisk(follower, latency_ms=100))",
            "cluster.wait_past_deadline()",
        ]
    ]
