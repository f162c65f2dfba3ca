"""The figures that the documents state, and their promises about pytest, `down` and the shipped systems."""

import pytest

from bench.api import Delay, Evidence, Settings, WaitTimeoutError
from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers import majorities, notes
from bench.checkers.outages import liveness, unproven_outages
from bench.control.command_log import record_last_state
from bench.core.analysis import backoff
from bench.core.case import UP_DEADLINE_S
from bench.core.expected import Expected
from bench.report.terminal import service_warnings
from bench.runs.specs import LIMIT_S
from bench.scenarios import test_extended
from bench.systems.spec import SystemSpec
from bench.workloads.key_value.requests import Get
from faults.links import Link
from faults.processes.managed import STOP_DEADLINE_S
from tests.docs import PAGES
from tests.plans import plan
from tests.unit.bench.pytest_plugin.sessions import PLUGIN, run
from tests.unit.bench.records import active

DEFAULT = Settings()
FIGURES = [
    ("reference/deadlines", "gets {} s for its first start", UP_DEADLINE_S),
    ("reference/deadlines", "must serve within {} s", DEFAULT.deadline_s),
    ("reference/deadlines", "a graceful stop, get {} s", STOP_DEADLINE_S),
    ("reference/deadlines", "`high-latency` turns the 10 s into {} s", DEFAULT.with_profile("high-latency").deadline_s),
    ("reference/deadlines", "`tight` into {} s", DEFAULT.with_profile("tight").deadline_s),
    ("reference/waivers", "a short write in the last {} s", notes.RECENT_WINDOW_S),
    ("reference/deadlines", "allows {} s for a failover", unproven_outages.failover_s(DEFAULT, 1)),
    ("reference/deadlines", "and {} s more if the nodes report", unproven_outages.SPLIT_VOTE_S),
    ("reference/results", "which is {} s by default", DEFAULT.deadline_s),
    ("reference/partitions", "the length of the cut, up to {} s", backoff.MAX_BACKOFF_S),
    ("reference/partitions", "the nodes get {} s", backoff.ABANDON_S),
    ("reference/deadlines", "A test fails after {} minutes", LIMIT_S / 60),
    ("guides/pytest", "of {} minutes", LIMIT_S / 60),
    ("guides/workloads", "has stayed empty for {} s", liveness.settling_s(DEFAULT)),
]


@pytest.mark.parametrize(("page", "phrase", "value"), FIGURES)
def test_a_stated_figure_is_that_of_the_code(page: str, phrase: str, value: float) -> None:
    assert phrase.format(f"{value:g}") in " ".join(PAGES[f"docs/{page}.md"].split())


@pytest.mark.parametrize(("profile", "limit_ms"), [("default", 100), ("low-latency", 50)])
def test_a_latency_is_small_up_to_a_tenth_of_the_heartbeat_timeout(profile: str, limit_ms: int) -> None:
    def is_small(latency_ms: int) -> bool:
        timeline = tuple(active(Delay(links=(Link("n1", "n2"),), latency_ms=latency_ms), 1, 2))
        return bool(majorities.small_latencies(Evidence((), {}, timeline, settings=DEFAULT.with_profile(profile))))

    assert is_small(limit_ms)
    assert not is_small(limit_ms + 1)


@pytest.mark.parametrize(("timeout_s", "scale", "waited_s"), [(None, 1, 20), (None, 3, 60), (2, 3, 6), (2, 0.5, 2)])
def test_the_timeout_scale_lengthens_a_wait_and_never_shortens_it(
    timeout_s: float | None, scale: float, waited_s: float
) -> None:
    with SimulatedCluster(plan(1, settings=Settings(timeout_scale=scale))) as cluster:
        began_s = cluster.now_s
        with pytest.raises(WaitTimeoutError):
            cluster.wait_until(lambda: False, "never", timeout_s)
        assert cluster.now_s - began_s == pytest.approx(waited_s, abs=0.1)


def test_a_client_of_the_leader_stays_with_its_node_after_an_election() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        old = cluster.wait_for_leader()
        client = cluster.client("leader")
        cluster.network.isolate(old)
        assert cluster.resolve("leader") == old
        cluster.wait_for_leader(other_than=old)
        assert client.get("price").node == old


def test_an_interactive_run_warns_of_each_node_that_does_not_serve() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        cluster.put("price", "10")
        cluster.kill("n2")
        cluster.pause("n3")
        cluster.client("n1").put("price", "12")
        cluster.backend.poll_views()
        failing, down, silent = service_warnings(cluster.backend.evidence())
    assert "the last put on n1 failed" in failing
    assert "n2 is down" in down
    assert "n3 is not responding" in silent


@pytest.mark.parametrize(("has_failure", "nodes"), [(False, []), (True, ["n1", "n2", "n3"])])
def test_down_sends_each_node_one_read_if_a_request_has_failed(has_failure: bool, nodes: list[str]) -> None:
    with SimulatedCluster(plan(3)) as cluster:
        leader = cluster.wait_for_leader()
        if has_failure:
            cluster.network.isolate(leader)
        cluster.client(leader).put("price", "10")
        record_last_state(cluster)
        assert [op.node for op in cluster.backend.history if isinstance(op.request, Get)] == nodes


def test_an_argument_of_the_wrong_type_is_an_error(pytester: pytest.Pytester) -> None:
    result = run(pytester, "def test_it(cluster): cluster.wait('long')")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["E *UserError*", "ERROR *"])


def test_the_extended_scenarios_are_27_partitions_and_two_faults_of_disks(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(f"from {test_extended.__name__} import *")
    items, _ = pytester.inline_genitems(*PLUGIN)
    others = [item.name for item in items if not item.name.startswith("test_partition[")]
    assert others == ["test_older_disk", "test_lost_log"]
    assert f"[{len(items) - len(others)} kinds of partition" in PAGES["docs/guides/pytest.md"]


@pytest.mark.parametrize("name", ["consul", "nomad", "vault", "konsul-go"])
def test_a_system_on_hashicorp_raft_declares_the_outage_of_a_hanging_leader(name: str) -> None:
    assert Expected(outage="any", fault="leader_disk_hang") in SystemSpec.parse(name).definition.expected


@pytest.mark.parametrize("name", ["redis_cluster", "valkey_cluster", "valkey_sentinel", "patroni_etcd"])
def test_each_variant_of_an_asynchronous_system_declares_that(name: str) -> None:
    assert SystemSpec.parse(name).definition.guarantees["synchronous_replication"] == "false"
