"""Each of the shards that one node leads must converge and recover, although their statuses look alike."""

import re
from collections.abc import Callable

import pytest

from bench.api import Cluster, Verdict, WaitTimeoutError
from bench.cluster.backend.protocol import DeadlineClock
from bench.cluster.backend.shards import SAMPLE
from bench.core.status import NodeStatus
from bench.core.timeline import Remark, select, watched_keys
from tests.model.backend import ModelBackend
from tests.model.experiment import Experiment, FaultKind, Noise, RunExperiment, Step
from tests.model.system import Bug, Design, Shape, Shard

DESIGN = Design(Shape.SHARDED, fields=frozenset({"leader"}), shards_per_leader=2)


def model_of(cluster: Cluster) -> ModelBackend:
    assert isinstance(cluster.backend, ModelBackend)
    return cluster.backend


def unwatched_shards(cluster: Cluster) -> list[Shard]:
    """Return the shards that hold none of the keys which the bench watches from the start, nor its default key."""
    shard_of = model_of(cluster).system.shard_of
    shards = {id(shard_of(key)): shard_of(key) for key in SAMPLE}
    for key in (*watched_keys(cluster.timeline), "x"):
        shards.pop(id(shard_of(key)), None)
    return list(shards.values())


def break_for(seconds: float, shard: Shard, defect: str, cluster: Cluster) -> None:
    setattr(shard, defect, True)
    model_of(cluster).engine.after(seconds, lambda _: setattr(shard, defect, False))


def without_steps(script: Callable[[Cluster], None], design: Design = DESIGN) -> Experiment:
    return Experiment(design, (), sends_requests=False, script=script)


@pytest.mark.parametrize("node", ["n1", "n2", "n3"])
def test_a_fault_that_kills_one_shard_of_its_node_is_an_outage(run: RunExperiment, node: str) -> None:
    steps = (Step(FaultKind.KILL, node, deadlines=0.5),)

    result = run(Experiment(DESIGN._replace(bug=Bug.DEAD_SHARD), steps, sends_requests=False))

    assert result.verdict is Verdict.OUTAGE, str(result)


@pytest.mark.parametrize("defect", ["is_dead", "is_leaderless"])
@pytest.mark.parametrize(("seconds", "verdict"), [(2, Verdict.VALID), (999, Verdict.OUTAGE)])
def test_the_recovery_phase_waits_for_every_shard(
    run: RunExperiment, defect: str, seconds: float, verdict: Verdict
) -> None:
    def script(cluster: Cluster) -> None:
        first, *_, last = unwatched_shards(cluster)
        break_for(1, first, defect, cluster)
        break_for(seconds, last, defect, cluster)

    result = run(without_steps(script))

    assert result.verdict is verdict, str(result)
    assert result.is_green or re.search("OUTAGE .* probe-", str(result)), str(result)


@pytest.mark.parametrize(("seconds", "verdict"), [(2, Verdict.VALID), (999, Verdict.OUTAGE)])
def test_without_a_workload_every_shard_must_have_a_leader(
    run: RunExperiment, seconds: float, verdict: Verdict
) -> None:
    def script(cluster: Cluster) -> None:
        cluster.restart("n1")
        break_for(seconds, unwatched_shards(cluster)[0], "is_leaderless", cluster)

    result = run(without_steps(script, DESIGN._replace(config_line='unsupported = ["put"]')))

    assert result.verdict is verdict, str(result)
    assert result.is_green or "no node leads the shard of probe-" in str(result)


def test_a_wait_for_convergence_includes_each_shard_of_a_node(run: RunExperiment) -> None:
    def script(cluster: Cluster) -> None:
        cluster.restart("n1")
        first, *_, last = unwatched_shards(cluster)
        break_for(1, first, "is_leaderless", cluster)
        break_for(2, last, "is_leaderless", cluster)
        with pytest.raises(WaitTimeoutError, match="no node leads the shard of probe-"):
            cluster.wait_until_converged(timeout_s=0.1)
        cluster.wait_until_converged()
        assert all(cluster.leader(key=key) for key in SAMPLE)

    assert run(without_steps(script)).verdict is Verdict.VALID


def test_a_wait_tries_the_whole_sample_once_after_a_fault(run: RunExperiment, monkeypatch: pytest.MonkeyPatch) -> None:
    keys: list[str] = []
    read_status = ModelBackend.read_status

    def count(backend: ModelBackend, node: str, key: str = "") -> NodeStatus | None:
        keys.append(key)
        return read_status(backend, node, key)

    def script(cluster: Cluster) -> None:
        cluster.restart("n1")
        cluster.wait(2)
        keys.clear()
        cluster.wait_until_converged()
        assert set(keys) >= set(SAMPLE)
        assert sum(key in SAMPLE for key in keys) <= 2 * len(SAMPLE)
        keys.clear()
        cluster.wait_until_converged()
        assert set(keys).intersection(SAMPLE) == set(watched_keys(cluster.timeline))

    monkeypatch.setattr(ModelBackend, "read_status", count)
    assert run(without_steps(script)).verdict is Verdict.VALID


@pytest.mark.parametrize("status_s", [0.015, 0.15])
def test_slow_statuses_neither_fail_nor_outlast_a_stated_limit(run: RunExperiment, status_s: float) -> None:
    def script(cluster: Cluster) -> None:
        backend = model_of(cluster)
        read_status = backend.read_status
        waited_s = [0.0]

        def read_slowly(node: str, key: str = "") -> NodeStatus | None:
            with backend.status_delay.measuring(backend.clock):
                waited_s[0] += status_s
            return read_status(node, key)

        cluster.restart("n1")
        cluster.wait(2)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(backend, "read_status", read_slowly)
            patch.setattr(backend, "clock", DeadlineClock(lambda: (backend.now_s + waited_s[0], 0.0)))
            cluster.wait_until_converged(timeout_s=1)
        assert waited_s[0] < 2.5
        assert any("further keys" in str(remark) for remark in select(cluster.timeline, Remark))

    assert run(without_steps(script)._replace(noise=Noise(timeout_scale=1))).verdict is Verdict.VALID
