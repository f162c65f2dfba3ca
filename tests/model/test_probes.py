"""The bench's own requests must neither cause a failure nor hide one."""

import string

import pytest

from bench.api import Cluster, Operation, Rate, Toxic, Verdict, WaitTimeoutError
from bench.core.workload import OpGenerator
from bench.workloads.key_value.requests import Freshness, Get, Put
from tests.model.experiment import KEY, Experiment, FaultKind, Noise, RunExperiment, Step
from tests.model.system import Bug, Design, Shape, System, UnavailableError, Version

LEADER = frozenset({"leader"})


def reader() -> OpGenerator:
    while True:
        yield Get(KEY, Freshness.LINEARIZABLE)


def test_clients_that_only_read_cause_no_write_that_a_failover_could_lose(run: RunExperiment) -> None:
    def promote_a_lagging_replica(cluster: Cluster) -> None:
        cluster.start_clients([reader()], rate=Rate(0.1))
        cluster.pause("n2")
        cluster.wait(1)
        cluster.kill("n1")
        cluster.wait(0.5)
        cluster.heal("n2")
        cluster.wait(1)

    result = run(Experiment(Design(Shape.ASYNCHRONOUS, fields=LEADER), (), script=promote_a_lagging_replica))

    assert result.verdict is Verdict.VALID, str(result)


@pytest.mark.parametrize(("clients", "verdict"), [(2, Verdict.INVALID), (0, Verdict.VALID)])
def test_a_failover_can_lose_a_probe_only_if_the_test_was_trying_to_write(
    run: RunExperiment, clients: int, verdict: Verdict
) -> None:
    promote_a_lagging_replica = Step(FaultKind.KILL, "n2"), Step(FaultKind.KILL, "n1", heals=False)
    noise = Noise(clients=clients, requests_per_deadline=0.5)  # None of their few writes reaches the primary.
    design = Design(Shape.ASYNCHRONOUS, fields=LEADER)

    result = run(Experiment(design, promote_a_lagging_replica, noise, sends_requests=False))

    assert result.verdict is verdict, str(result)
    assert result.has_misbehaved == ("lost write: probe-" in str(result))


def rival_primaries(deadlines: float) -> Experiment:
    """Return an outage that begins as the old primary n2 returns to its successor. Neither of them has a follower."""
    last = Step(FaultKind.ISOLATE, "n1", deadlines, heals=False)
    return Experiment(
        Design(Shape.ASYNCHRONOUS, bug=Bug.NEEDS_EVERY_NODE, fields=LEADER),
        (Step(FaultKind.ISOLATE, "n1"), Step(FaultKind.KILL, "n2"), last),
        Noise(clients=1, requests_per_deadline=0.5, machine_freezes=True),
    )


def test_rival_primaries_get_no_probe_so_their_outage_is_undecided(run: RunExperiment) -> None:
    result = run(rival_primaries(deadlines=2))

    (unproven,) = (check for check in result.results if check.verdict is Verdict.UNKNOWN)
    assert "served no write for 3.5 s" in unproven.reason
    assert "going for 3 s more" in unproven.advice[0]
    assert result.effects
    assert result.is_reported


def test_a_longer_fault_decides_the_outage_of_rival_primaries(run: RunExperiment) -> None:
    result = run(rival_primaries(deadlines=3.5))

    assert result.verdict is Verdict.OUTAGE, str(result)


@pytest.mark.parametrize(
    ("client_timeout_s", "tried", "verdict"),
    [(60, [], Verdict.UNKNOWN), (60, ["n1", "n2"], Verdict.OUTAGE), (0.1, [], Verdict.VALID)],
    ids=["a client waits", "the test follows the advice", "nobody waits"],
)
def test_lasting_rivals_do_not_pass_untried_while_a_client_waits(
    run: RunExperiment, monkeypatch: pytest.MonkeyPatch, client_timeout_s: float, tried: list[str], verdict: Verdict
) -> None:
    def one_write() -> OpGenerator:
        yield Put(KEY, "hangs")

    def pause_the_only_follower(cluster: Cluster) -> None:
        cluster.pause("n3")
        cluster.start_clients([one_write()], nodes=["n3"], rate=Rate(0))
        for number in range(20):
            cluster.wait(0.2)
            for node in tried:
                cluster.send(node, Put(node, str(number)))

    monkeypatch.setattr("tests.model.system.DEMOTION", 3)
    design = Design(Shape.ASYNCHRONOUS, bug=Bug.NEEDS_EVERY_NODE, fields=LEADER)
    depose_n1 = (Step(FaultKind.PAUSE, "n1", deadlines=0.5),)
    noise = Noise(client_timeout_s=client_timeout_s)

    result = run(Experiment(design, depose_n1, noise, sends_requests=False, script=pause_the_only_follower))

    assert result.verdict is verdict, str(result)
    advice = " ".join(line for check in result.results for line in check.advice)
    assert ("n1 and n2 were rival leaders" in advice) == (verdict is Verdict.UNKNOWN)


@pytest.mark.parametrize("shape", [Shape.LEADER, Shape.SHARDED])
def test_a_write_that_another_node_has_served_causes_no_probe(run: RunExperiment, shape: Shape) -> None:
    requested: set[str] = set()

    def write_and_rest(cluster: Cluster) -> None:
        for node in cluster.nodes:
            cluster.send(node, Put(KEY, node))
        cluster.put(KEY, "last")
        cluster.wait(1)
        requested.update(key for operation in cluster.history for key in operation.request.objects)

    run(Experiment(Design(shape, fields=LEADER), (), script=write_and_rest))

    assert requested == {KEY}


def test_a_wait_for_convergence_includes_every_shard(run: RunExperiment) -> None:
    successors: list[str | None] = []

    def fail_over_another_shard(cluster: Cluster) -> None:
        key = key_of_another_shard(cluster)
        cluster.kill(cluster.wait_for_leader(key=key))
        with pytest.raises(WaitTimeoutError, match="no node leads the shard of"):
            cluster.wait_until_converged(timeout_s=0.1)
        cluster.wait_until_converged()
        successors.append(cluster.leader(key=key))

    result = run(Experiment(Design(Shape.SHARDED, fields=LEADER, election_s=1), (), script=fail_over_another_shard))

    assert result.verdict is Verdict.VALID, str(result)
    assert any(successors)


def test_a_wait_for_convergence_prompts_a_shard_that_elects_on_demand(
    run: RunExperiment, monkeypatch: pytest.MonkeyPatch
) -> None:
    view = System.view
    probes: list[Operation] = []

    def converge_without_clients(cluster: Cluster) -> None:
        leader = cluster.wait_for_leader(key=key_of_another_shard(cluster))

        def view_until_a_write(system: System, node: str, key: str) -> tuple[str | None, set[str]]:
            named, members = view(system, node, key)
            return None if named == leader and not cluster.history.writes else named, members

        monkeypatch.setattr(System, "view", view_until_a_write)
        cluster.wait_until_converged(timeout_s=1)
        probes.extend(cluster.history.writes)

    design = Design(Shape.SHARDED, fields=LEADER)
    result = run(Experiment(design, (), Noise(clients=0), sends_requests=False, script=converge_without_clients))

    assert result.verdict is Verdict.VALID, str(result)
    assert probes


def key_of_another_shard(cluster: Cluster) -> str:
    return next(key for key in string.ascii_lowercase if cluster.leader(key=key) != cluster.leader())


def test_probes_that_succeed_do_not_hide_that_all_reads_of_the_test_hang(
    run: RunExperiment, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = System.read

    def read_and_repair_all_replicas(system: System, node: str, key: str) -> Version:
        version = read(system, node, key)
        if version.value and not all(replica.runs for replica in system.nodes.values()):
            raise UnavailableError("a replica is missing")
        return version

    def read_without_n3(cluster: Cluster) -> None:
        cluster.start_clients([reader()], rate=Rate(0.1))
        cluster.kill("n3")
        cluster.wait(5)

    monkeypatch.setattr(System, "read", read_and_repair_all_replicas)
    design = Design(Shape.LEADERLESS, hangs=True)

    result = run(Experiment(design, (), Noise(client_timeout_s=0.5), script=read_without_n3))

    assert result.verdict is Verdict.OUTAGE, str(result)


@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize("node", ["n2", "n3"], ids=["follower", "isolated"])
def test_a_write_that_fails_by_design_causes_no_probe(run: RunExperiment, node: str, hangs: bool) -> None:
    def write_and_rest(cluster: Cluster) -> None:
        with cluster.network.isolated("n3"):
            cluster.wait(0.2)
            assert not cluster.client(node).put(KEY, "refused").ok
            cluster.wait(3)
        cluster.wait(1)
        assert len(cluster.history.writes) == 1

    result = run(Experiment(Design(Shape.LEADER, hangs=hangs), (), script=write_and_rest))

    assert result.verdict is Verdict.VALID, str(result)


def test_a_primary_that_a_toxic_cuts_off_gets_no_probe(run: RunExperiment) -> None:
    def fail_over(cluster: Cluster) -> None:
        cluster.client("n2").put(KEY, "refused")
        with cluster.inject(Toxic(sources=("n1",), type="timeout")):
            cluster.put(KEY, "kept", among=["n2", "n3"])

    result = run(Experiment(Design(Shape.ASYNCHRONOUS, fields=LEADER, election_s=1), (), script=fail_over))

    assert result.verdict is Verdict.VALID, str(result)


def test_an_old_refusal_does_not_turn_an_election_into_an_outage(run: RunExperiment) -> None:
    def script(cluster: Cluster) -> None:
        cluster.start_clients([reader()], rate=Rate(0.1))
        cluster.client("n2").put(KEY, "refused")
        cluster.wait(3)
        cluster.kill("n1")
        cluster.put(KEY, "kept")

    result = run(Experiment(Design(Shape.LEADER, election_s=1), (), script=script))

    assert result.verdict is Verdict.VALID, str(result)


def test_refused_reads_of_other_shards_do_not_prolong_an_earlier_election(run: RunExperiment) -> None:
    design = Design(Shape.SHARDED, fields=frozenset({"leader"}), election_s=0.3)
    steps = Step(FaultKind.DELAY, "n2", 2.0), Step(FaultKind.ISOLATE, "n1", 0.5, heals=False)
    noise = Noise(client_timeout_s=8, clients=0, requests_per_deadline=5, timeout_scale=0.2, machine_freezes=True)

    result = run(Experiment(design, steps, noise))

    assert result.is_green, str(result)
