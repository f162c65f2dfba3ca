"""Faults of connections and ports through the public API, as the nodes and a user's own sockets see them."""

import contextlib
import socket
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from bench.api import CLIENT, CheckResult, Cluster, Link, Mode, Strand, Verdict, cuts
from bench.checkers.fault_coverage import faults_hit, no_bench_failure
from bench.core.errors import WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.timeline import HalfClosed, select
from bench.report.terminal import explain
from bench.runs.result import Run
from faults.errors import UserError
from faults.processes import syscall_probe
from tests.live.clusters import TOYS, time_out_when, unopened
from tests.live.network.messenger import MESSENGER, SILENCE_S, Session, call
from tests.marks import needs_program
from tests.plans import plan
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")
drops_packets = pytest.mark.usefixtures("packet_drops")

PEERS = cuts.between("n1", "n2")
CLIENTS = [Link(CLIENT, "n1")]


def run_messengers(scenario: Callable[[Cluster], None], runs: Path, system: str = MESSENGER) -> Run:
    return run_test(scenario, runs, system=system, nodes=2)


def result_of(run: Run, check: str) -> CheckResult:
    """Return one check's result."""
    return next(result for result in run.results if result.check == check)


@pytest.fixture(scope="module")
def messengers(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[Cluster]:
    if reason := syscall_probe.why_unavailable():  # The fixture `interceptor` would come too late.
        pytest.skip(reason)
    with unopened(plan(2, system=MESSENGER), tmp_path_factory.mktemp("messengers"), toxiproxy) as live, live:
        yield live
    result = no_bench_failure(live.backend.evidence())
    assert result.verdict is Verdict.VALID, result.reason


@pytest.fixture
def cluster(messengers: Cluster) -> Iterator[Cluster]:
    """The module's two nodes without any word. Every fault of the test must hit."""
    for node in messengers.nodes:
        call(messengers.client_address(node), "clear")
    earlier = len(messengers.timeline)
    yield messengers
    messengers.heal()
    result = faults_hit(Evidence((), {}, tuple(messengers.timeline)[earlier:]))
    assert result.verdict in (Verdict.VALID, Verdict.SKIPPED), result.reason


# Between nodes


@drops_packets
def test_a_stranded_connection_is_overtaken_by_a_new_one_and_delivers_after_the_heal(cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    with Session(n1, "bulk") as old:
        old.call("first")
        with cluster.network.stranded(PEERS):
            old.request("late")
            cluster.wait_until_faults_hit()
            assert call(n1, "new", "bulk") == "first new"
        assert old.response() == "first new late"


@drops_packets
def test_a_connection_that_is_stranded_for_ever_stays_silent_until_a_reset(cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    with Session(n1, "bulk") as busy, Session(n1, "bulk") as idle:
        busy.call("first")
        idle.call("second")
        cluster.begin(Strand(links=tuple(PEERS), forever=True))
        busy.request("lost")
        cluster.wait_until_faults_hit()
        cluster.network.heal()
        idle.request("lost")
        assert idle.is_silent()
        cluster.network.reset(PEERS)
        assert idle.response() == "ConnectionResetError"
    assert call(n1, "new", "bulk") == "first second new"


@drops_packets
def test_a_reset_ends_open_connections_and_needs_no_heal(cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    with Session(n1, "bulk") as old:
        old.call("first")
        cluster.network.reset(PEERS)
        assert old.call("lost") == "ConnectionResetError"
    assert call(n1, "new", "bulk") == "first new"


@drops_packets
def test_the_bytes_of_a_cut_arrive_after_the_heal_unless_a_reset_loses_them(cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    with Session(n1, "bulk") as old:
        old.call("first")
        with cluster.network.cutting(PEERS):
            old.request("late")
            cluster.wait_until_faults_hit()
        assert old.response() == "first late"
        with cluster.network.cutting(PEERS):
            old.request("lost")
            cluster.wait_until_faults_hit()
            cluster.network.reset(PEERS)
            assert old.is_silent()
        assert old.response() == "ConnectionResetError"
    assert call(n1, "new", "bulk") == "first late new"


@pytest.mark.parametrize("mode", list(Mode))
def test_a_cut_of_one_port_spares_the_others(mode: Mode, cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    with Session(n1, "bulk") as bulk, Session(n1, "control") as control:
        bulk.call("first")
        control.call("second")
        with cluster.network.isolated("n1", mode, port="bulk"):
            bulk.request("cut")
            cluster.wait_until_faults_hit()
            call(n1, "datagram", "gossip")
            cluster.wait_until(lambda: "datagram" in call(cluster.client_address("n2")), "the datagram arrives")
            assert control.call("third") == "first second datagram third"
        bulk.response()  # The late word must not reach the next test.
    assert "healed" in call(n1, "healed", "bulk")


def test_a_cut_of_a_udp_port_drops_only_datagrams(cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    n2 = cluster.client_address("n2")
    with cluster.network.partitioned(["n1"], ["n2"], port="gossip"):
        call(n1, "lost", "gossip")
        call(n1, "stream", "bulk")
    call(n1, "healed", "gossip")
    cluster.wait_until(lambda: "healed" in call(n2), "the datagram arrives")
    assert call(n2) == "stream healed"


def test_a_cut_drops_the_datagrams_of_connected_sockets(tmp_path: Path) -> None:
    program = """
import socket, sys
connected = socket.socket(type=socket.SOCK_DGRAM)
connected.connect(("127.0.1.1", int(sys.argv[1])))
connected.send(sys.argv[2].encode())
"""

    def scenario(cluster: Cluster) -> None:
        n1 = cluster.client_address("n1")
        n2 = cluster.client_address("n2")
        app = cluster.spawn("app", [sys.executable, "-Sc", program, "{gossip.port:n2}", "app"])
        cluster.wait_until(lambda: call(n2) == "app", "the application's datagram arrives")
        with cluster.network.partitioned(["n1"], ["n2"]):
            call(n1, "lost", "connected")
            cluster.wait_until_faults_hit()
        call(n1, "healed", "connected")
        cluster.wait_until(lambda: call(n2) == "app healed", "only the later datagram arrives")
        app.wait_for_exit()
        with cluster.network.partitioned(["app"], ["n2"]):
            cluster.restart("app")
            cluster.wait_until_faults_hit([Link("app", "n2")])
        assert call(n2) == "app healed"

    run = run_messengers(scenario, tmp_path)
    for check in ("outcome", "faults_hit", "no_bench_failure"):
        assert result_of(run, check).verdict is Verdict.VALID, explain(run.stored)


def test_a_port_that_the_link_lacks_is_refused_and_nothing_is_cut(cluster: Cluster) -> None:
    with pytest.raises(UserError, match=r"bluk.*bulk"):
        cluster.network.cut(PEERS, port="bluk")
    with pytest.raises(UserError, match=r"bulk.*client"):
        cluster.network.cut(CLIENTS, port="bulk")
    assert call(cluster.client_address("n1"), "passes", "bulk") == "passes"


@drops_packets
def test_bytes_that_cross_a_cut_are_a_failure_of_the_bench(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with Session(cluster.client_address("n1"), "bulk") as old:
            old.call("first")
            with cluster.network.cutting(PEERS):
                assert old.is_silent()  # The kernel's timestamps cannot place bytes within the cut's first 20 ms.
                old.request("leaked")
                cluster.wait_until(lambda: "leaked" in call(cluster.client_address("n2")), "the word crosses the cut")

    run = run_messengers(scenario, tmp_path, f"{MESSENGER}@ttl=255")
    assert result_of(run, "no_bench_failure").verdict is Verdict.ERROR, explain(run.stored)
    assert "bytes crossed a cut on a connection n1->n2" in run.decisive.reason
    assert "TTL of 255" in run.decisive.reason


def test_the_error_of_a_cluster_that_half_closes_names_that_limit(
    tmp_path: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with unopened(plan(2, system=f"{TOYS / 'quorum.toml'}@bug=half_close"), tmp_path, toxiproxy) as cluster:
        time_out_when(lambda: any(select(cluster.timeline, HalfClosed)), monkeypatch)
        with pytest.raises(WaitTimeoutError, match=r"n\d half-closed a connection to n\d"), cluster:
            pass


@pytest.mark.parametrize("half_closes", [False, True])
def test_a_failure_has_a_note_exactly_if_an_application_has_half_closed(half_closes: bool, tmp_path: Path) -> None:
    program = f"""
import socket, sys
connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
connection.shutdown(socket.{"SHUT_WR" if half_closes else "SHUT_RDWR"})
"""

    def scenario(cluster: Cluster) -> None:
        cluster.spawn("app", [sys.executable, "-Sc", program, "{client.port:n1}"]).wait_for_exit()
        raise AssertionError("no response")

    run = run_messengers(scenario, tmp_path)
    assert any(result.check == "half-close" for result in run.results) is half_closes
    failure = run.decisive
    assert failure.verdict is Verdict.FAILED
    assert any("app half-closed a connection to n1" in note for note in failure.notes) is half_closes


# Client links


@drops_packets
def test_a_blackhole_on_a_client_link_drops_connects_and_delays_requests(cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    with Session(n1) as old:
        old.call("first")
        with cluster.network.cutting(CLIENTS):
            old.request("late")
            with pytest.raises(TimeoutError):
                socket.create_connection(n1, SILENCE_S)
            assert call(cluster.client_address("n2"), "peer", "bulk") == "first peer"
        assert old.response() == "first peer late"
    assert call(n1) == "first peer late"


@drops_packets
def test_a_client_notices_a_power_cycle_only_when_it_sends(cluster: Cluster) -> None:
    n1 = cluster.client_address("n1")
    with Session(n1) as old:
        old.call("first")
        cluster.power_loss(["n1"])
        with pytest.raises(TimeoutError):
            socket.create_connection(n1, SILENCE_S)
        cluster.restart("n1")
        assert call(n1, "new") == "new"
        assert old.is_silent()
        old.request("lost")
        with contextlib.suppress(ConnectionResetError):  # Toxiproxy may pass the RST on as an orderly close.
            assert old.recv(1) == b""


@pytest.mark.parametrize("closes", [False, True])
def test_a_delay_that_only_the_users_own_socket_meets_has_hit(closes: bool, cluster: Cluster) -> None:
    with Session(cluster.client_address("n1")) as own:
        own.call("first")
        with cluster.network.delayed(CLIENTS, 20):
            own.call("slow")
            if closes:
                own.shutdown(socket.SHUT_WR)
                assert own.recv(1) == b""


def test_a_delay_that_an_idle_socket_does_not_meet_is_no_hit(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with Session(cluster.client_address("n1")) as own:
            own.call("first")
            with cluster.network.delayed(CLIENTS, 20):
                call(cluster.client_address("n2"))

    run = run_messengers(scenario, tmp_path)
    assert "cannot count" in result_of(run, "faults_hit").reason


@needs_program("javac")
@pytest.mark.long
@pytest.mark.parametrize("method", ["close", "shutdownOutput"])
def test_an_ordinary_close_in_java_is_no_half_close(method: str, tmp_path: Path) -> None:
    call = f'new java.net.Socket("127.0.0.1", Integer.parseInt(ports[0])).{method}();'
    source = tmp_path / "App.java"
    source.write_text(f"class App {{ public static void main(String[] ports) throws Exception {{ {call} }} }}")

    def scenario(cluster: Cluster) -> None:
        assert cluster.spawn("app", ["java", source, "{client.port:n1}"]).wait_for_exit() == 0

    run = run_messengers(scenario, tmp_path)
    assert not run.verdict.is_failure, explain(run.stored)
    assert any(result.check == "half-close" for result in run.results) is (method == "shutdownOutput")
