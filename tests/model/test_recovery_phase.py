"""The recovery phase on a cluster with stuck, damaged or refusing nodes."""

import itertools
from collections import Counter
from pathlib import Path

import pytest

from bench.api import Cluster, DamagedFile, Verdict
from bench.cluster.recovery.attempt import RecoveryAttempt, new_recovery
from bench.cluster.recovery.phase import RecoveryPhase
from bench.core.operations import Access
from bench.core.timeline import BareMajority, FileDamaged, Logged, Probed, RecoveryFinished, RecoveryOutcome, Started
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.workloads import WORKLOADS
from tests.model.toy import ToyBackend
from tests.register import SHORT_TIMEOUTS, TERMS, Scenario, run_register, turn_off, turn_on
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toy")

KEYS = TERMS + SHORT_TIMEOUTS
QUEUE = WORKLOADS["queue"]
QUEUE_CLIENT = """
def connect(host, port, timeout_s): ...
def enqueue(db, value): ...
def dequeue(db): ...
"""


def recovery_of(run: Run) -> RecoveryFinished:
    (finished,) = run.stored.evidence().records(RecoveryFinished)
    return finished


def restarts(run: Run) -> list[Started]:
    return list(run.stored.evidence().records(Started))[3:]


# Restarts


@pytest.mark.parametrize(
    ("unsupported", "outcome", "restarted"),
    [
        ("[]", RecoveryOutcome.SERVED_AFTER_RESTART, ["n3"]),
        ('["restart"]', RecoveryOutcome.GAVE_UP_WITHOUT_RESTART, []),
    ],
)
def test_only_the_node_that_announced_an_outage_is_restarted_and_only_if_it_can_be(
    unsupported: str, outcome: RecoveryOutcome, restarted: list[str], tmp_path: Path
) -> None:
    def scenario(cluster: Cluster) -> None:
        turn_on(cluster, "n3", "wedged")
        cluster.timeline.record(Logged(cluster.now_s, "n3", "left the group", matches=("left",)))

    expected = 'expected = [{ outage = "any", log = "left", until = "restart" }]'
    run = run_register(tmp_path, scenario, keys=f"{KEYS}{expected}\nunsupported = {unsupported}")

    assert recovery_of(run).outcome is outcome
    assert [start.node for start in restarts(run)] == restarted


@pytest.mark.parametrize(("keys", "reason"), [("", "exited again"), ('unsupported = ["restart"]', "too few nodes")])
def test_nobody_waits_for_a_majority_that_stays_down(keys: str, reason: str, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        for node in cluster.kill(["n2", "n3"]):
            turn_on(cluster, node, "dead")

    finished = recovery_of(run_register(tmp_path, scenario, keys=KEYS + keys))

    assert finished.failure
    assert reason in finished.failure.reason
    assert finished.failure.at_s - finished.since_s < 0.5


# A damaged node


@pytest.mark.parametrize(("mode", "outcome"), [("", None), ("usurps", RecoveryOutcome.SERVED_WITHOUT_DAMAGED_NODES)])
def test_a_damaged_node_starts_after_the_others_have_committed_and_is_stopped_if_it_disturbs(
    mode: str, outcome: RecoveryOutcome | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scenario(cluster: Cluster) -> None:
        monkeypatch.setattr(cluster.backend.disks, "damage", lambda *_: 1)  # The model has no files.
        cluster.begin(DamagedFile("n3"))
        cluster.timeline.record(FileDamaged(cluster.now_s, "n3", "wal", 0, 1))
        if mode:
            turn_on(cluster, "n3", mode)

    keys = KEYS.replace(', term = "term"', "") + 'checksummed_files = "*"'
    run = run_register(tmp_path, scenario, keys=keys)

    evidence = run.stored.evidence()
    (damage,) = evidence.records(FileDamaged)
    (start,) = restarts(run)
    assert any(op.ok and damage.at_s < op.invoked_s and op.completed_s < start.at_s for op in evidence.history)
    assert recovery_of(run).outcome is outcome


# Requests


def test_a_write_that_all_nodes_refuse_is_sent_again(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster.backend, ToyBackend)
        for node in cluster.nodes:
            turn_on(cluster, node, "read_only")
        cluster.backend.engine.after(0.5, lambda _: turn_off(cluster, "n1", "read_only"))

    run = run_register(tmp_path, scenario, keys=KEYS + 'served_by = "leader"')

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert not any(run.stored.evidence().records(BareMajority))


def test_a_quick_refusal_does_not_pass_for_the_read_of_an_unreported_leader(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.restart("n3")
        turn_on(cluster, "n1", "unreadable")
        turn_on(cluster, "n3", "unreadable")

    run = run_register(tmp_path, scenario, keys=SHORT_TIMEOUTS + 'served_by = "leader"')

    assert {majority.nodes[0] for majority in run.stored.evidence().records(BareMajority)} == {"n2"}


def test_a_probe_is_one_write(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        RecoveryPhase(cluster.backend, cluster.injector).probe_majority()
        cluster.wait(1)

    evidence = run_register(tmp_path, scenario).stored.evidence()

    probes = [probed.client for probed in evidence.records(Probed)]
    assert sorted(op.node for op in evidence.history if op.client in probes) == ["n1", "n2", "n3"]


def test_a_node_that_refuses_reads_is_not_asked_for_every_key(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        for number in range(30):
            cluster.put(f"k{number}", "1")
        turn_on(cluster, "n3", "redirects")

    history = run_register(tmp_path, scenario).stored.evidence().history

    reads = Counter(op.node for op in history if op.request.access is not Access.WRITE)
    assert reads["n3"] < reads["n2"] / 2


# A queue, whose reads remove data


def run_queue(scenario: Scenario, folder: Path) -> Run:
    def test(cluster: Cluster) -> None:
        assert QUEUE.write
        cluster.backend.call(next(cluster.backend.client_numbers), "n1", QUEUE.write("first", "first"))
        scenario(cluster)

    (folder / "client.py").write_text(QUEUE_CLIENT)
    config = f'command = "model {{client}} {{peer}}"\nclient = "client.py"\n{KEYS}'
    (folder / "system.toml").write_text(config)
    return run_test(test, folder / "runs", system=str(folder))


def test_no_message_is_consumed_before_the_restart_that_tests_it(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        began = new_recovery(cluster.backend, QUEUE, precedes_restart=True)
        RecoveryAttempt(cluster.backend, QUEUE, began).read_best_effort()
        assert [op.request.function for op in cluster.history] == ["enqueue"]

    run = run_queue(scenario, tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_no_other_connection_can_hold_a_message_while_a_node_is_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disconnected_s: list[float] = []

    def scenario(cluster: Cluster) -> None:
        monkeypatch.setattr(cluster.backend, "disconnect_clients", lambda: disconnected_s.append(cluster.now_s))
        turn_on(cluster, "n3", "redirects")

    history = run_queue(scenario, tmp_path).stored.evidence().history

    reads = [op for op in history if op.request.function == "dequeue"]
    assert disconnected_s[0] <= reads[0].invoked_s
    for earlier, later in itertools.pairwise(reads):
        if earlier.node != later.node:
            assert any(earlier.completed_s <= at_s <= later.invoked_s for at_s in disconnected_s)
    assert sum(op.node == "n3" for op in reads) == 1


def test_one_message_shows_that_a_follower_delivers(tmp_path: Path) -> None:
    history = run_queue(lambda _: None, tmp_path).stored.evidence().history
    assert sum(op.node == "n2" and op.request.function == "dequeue" and bool(op.value) for op in history) == 1


def test_no_restart_follows_a_loss_of_data(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        turn_on(cluster, "n3", "forgets")
        cluster.restart("n3")

    assert recovery_of(run_queue(scenario, tmp_path)).outcome is RecoveryOutcome.DATA_IS_LOST
