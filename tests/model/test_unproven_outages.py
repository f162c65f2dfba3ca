"""A test whose requests go unserved never passes silently, and an ordinary failover causes no warning."""

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench.api import Cluster, Pause, Rate, Verdict, WaitTimeoutError, peer_links
from bench.cluster.recovery.phase import RecoveryPhase
from tests.model.backend import ModelBackend
from tests.model.experiment import KEY, Experiment, FaultKind, Noise, RunExperiment, Step
from tests.model.strategies import LONG, STORES, optional_fields, sample, with_fields
from tests.model.system import TICK_S, Bug, Design, Shape

LEADER = frozenset({"leader"})
UNSCALED = Noise(timeout_scale=1)
CONFIGS = pytest.mark.parametrize("fields", [LEADER, frozenset()], ids=["leader", "minimal"])


def write_without_n1(cluster: Cluster) -> None:
    with cluster.network.isolated("n1"):
        cluster.wait(TICK_S)
        cluster.put(KEY, "12", among=["n2", "n3"])


def cure(cluster: Cluster) -> None:
    """Switch the bug off, so that the recovery phase cannot find it."""
    assert isinstance(cluster.backend, ModelBackend)
    for node in cluster.nodes:
        cluster.backend.system.cure(node)


def elect_without_n1(cluster: Cluster) -> None:
    with cluster.network.isolated("n1"):
        cluster.wait_for_leader(other_than="n1")


@CONFIGS
@pytest.mark.parametrize(("election_s", "verdict"), [(8, Verdict.VALID), (12, Verdict.OUTAGE)])
def test_the_wait_of_a_write_for_a_leader_counts_towards_the_deadline(
    run: RunExperiment, fields: frozenset[str], election_s: float, verdict: Verdict
) -> None:
    design = Design(Shape.FORWARDING, fields=fields, election_s=election_s)

    result = run(Experiment(design, (), UNSCALED, script=write_without_n1))

    assert result.verdict is verdict, str(result)


@pytest.mark.parametrize("script", [write_without_n1, elect_without_n1])
def test_a_timeout_that_ends_a_block_loses_no_outage(run: RunExperiment, script: Callable[[Cluster], None]) -> None:
    design = Design(Shape.LEADER, fields=LEADER, election_s=1000)

    result = run(Experiment(design, (), UNSCALED, script=script))

    assert result.verdict is Verdict.OUTAGE, str(result)


def test_an_expected_timeout_ends_its_fault_and_writes_nothing(run: RunExperiment) -> None:
    def script(cluster: Cluster) -> None:
        before = list(cluster.history)
        with pytest.raises(WaitTimeoutError), cluster.inject(Pause("n3")):
            cluster.wait_for_leader(among=["n3"], timeout_s=5)
        assert cluster.is_running("n3")
        assert list(cluster.history) == before

    assert run(Experiment(Design(Shape.LEADER, fields=LEADER), (), script=script)).verdict is Verdict.VALID


@pytest.mark.timeout(0)  # Each of its many runs has a limit.
@pytest.mark.parametrize("scale", [1, pytest.param(LONG, marks=pytest.mark.long)])
@pytest.mark.parametrize(("bug", "verdict"), [(Bug.NEEDS_EVERY_NODE, Verdict.UNKNOWN), (None, Verdict.VALID)])
def test_an_outage_until_the_heal_is_unknown(run: RunExperiment, bug: Bug | None, verdict: Verdict, scale: int) -> None:
    shapes = st.sampled_from([shape for shape in STORES if shape is not Shape.ASYNCHRONOUS])
    designs = st.builds(
        lambda shape, nodes, hangs: Design(shape, nodes, bug, hangs=hangs), shapes, st.integers(3, 5), st.booleans()
    )
    kinds = st.sampled_from([FaultKind.ISOLATE, FaultKind.KILL, FaultKind.PAUSE])
    steps = st.builds(Step, kinds, st.sampled_from(["n1", "n3"]), st.just(0.5), st.booleans())

    @sample(6, scale)
    @given(st.builds(with_fields, designs, optional_fields), steps, st.sampled_from([1, 3]), st.booleans())
    def check(design: Design, step: Step, timeout_scale: int, is_shared: bool) -> None:
        noise = Noise(clients=2, requests_per_deadline=40, timeout_scale=timeout_scale, is_shared=is_shared)

        result = run(Experiment(design, (step._replace(deadlines=step.deadlines / timeout_scale),), noise, script=cure))

        assert result.verdict is verdict, str(result)

    check()


@CONFIGS
@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize(("latency_ms", "verdict"), [(200, Verdict.VALID), (300, Verdict.UNKNOWN)])
def test_an_outage_under_latency_is_unknown(
    run: RunExperiment, fields: frozenset[str], hangs: bool, latency_ms: int, verdict: Verdict
) -> None:
    def script(cluster: Cluster) -> None:
        with cluster.run_clients(rate=Rate(0.5)), cluster.network.delayed(peer_links(cluster.nodes), latency_ms):
            cluster.wait(7)

    result = run(Experiment(Design(Shape.LEADER, fields=fields, hangs=hangs), (), UNSCALED, script=script))

    assert result.verdict is verdict, str(result)


@pytest.mark.parametrize(
    ("line", "verdict"),
    [("", "UNKNOWN"), ("timeout_scale = 3", "VALID"), ('expected = [{ outage = 20, fault = "pause" }]', "VALID")],
)
def test_a_system_config_can_declare_a_slow_failover(run: RunExperiment, line: str, verdict: str) -> None:
    def script(cluster: Cluster) -> None:
        with cluster.run_clients(rate=Rate(0.5)), cluster.inject(Pause("n1")):
            cluster.wait(8)

    result = run(Experiment(Design(Shape.LEADER, election_s=9, config_line=line), (), UNSCALED, script=script))

    assert result.verdict == verdict, str(result)


@pytest.mark.parametrize("is_in_block", [True, False])
def test_a_failed_wait_gets_probes_only_while_its_fault_lasts(
    run: RunExperiment, is_in_block: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Just after a heal, a deposed primary could acknowledge a probe and lose it, which the test has not caused."""

    def script(cluster: Cluster) -> None:
        if is_in_block:
            with cluster.network.isolated("n1"):
                cluster.wait_until(lambda: False, timeout_s=1)
        cluster.network.isolate("n1")
        cluster.wait_until(lambda: False, timeout_s=1)

    probed = []
    monkeypatch.setattr(RecoveryPhase, "probe_majority", lambda _: probed.append(True))
    run(Experiment(Design(Shape.ASYNCHRONOUS, fields=LEADER), (), UNSCALED, script=script))
    assert bool(probed) != is_in_block
