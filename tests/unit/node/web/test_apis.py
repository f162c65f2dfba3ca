"""Both HTTP APIs on a real single-node driver, without sockets."""

from __future__ import annotations

import math
import random
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from flask.testing import FlaskClient

from bench.backends.live.waiting import wait_until
from node import wire
from node.client_requests import AddServer, Write
from node.disk.storage import Storage
from node.driver import Driver
from node.machine.kv import Command, KeyValueStore, SetKey
from node.machine.state_machine import StateMachine
from node.raft import AppendEntries, Configuration, FlowLimits, PreVote, Raft, Timing
from node.server import Server
from node.snapshots import SnapshotPolicy
from node.standalone import Standalone
from node.trace import Trace
from node.transport import Transport
from node.web.client_api import client_app, metrics_app
from node.web.peer_api import peer_app

STORES: dict[Driver, KeyValueStore] = {}
"""Each running driver's store."""


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    """The leader of a single-node cluster."""
    yield from run_driver(tmp_path, alone=True)


@pytest.fixture
def leaderless(tmp_path: Path) -> Iterator[Driver]:
    """One node of three whose peers were never started."""
    yield from run_driver(tmp_path, alone=False)


def run_driver(folder: Path, *, alone: bool) -> Iterator[Driver]:
    storage = Storage(folder, "n1")
    hard_state, _, log = storage.load()
    core = Raft(
        "n1",
        log=log,
        hard_state=hard_state,
        timing=Timing() if alone else Timing(600, 600, 300),  # A slow test must not outlast a heartbeat.
        limits=FlowLimits(),
        rng=random.Random(1),
        now=time.monotonic(),
    )
    machine = StateMachine()
    driver = Driver(
        Server(core, machine, policy=SnapshotPolicy(), process=1, now=time.monotonic()),
        storage=storage,
        outcomes=lambda: dict(machine.outcomes),
        trace=Trace(None),
        raft_address="127.0.0.1:1",
        http_address="127.0.0.1:8500",
        # The peers' ports refuse connections, which would make a follower drop its leader at a random moment.
        transport=lambda wrap, hint, _lost: Transport(wrap, hint, lambda _: None, dial={}, stable_after_s=0.1),
        on_failure=lambda: None,
    )
    members = [("n1", "127.0.0.1:1")] + ([] if alone else [("n2", "127.0.0.1:2"), ("n3", "127.0.0.1:3")])
    driver.bootstrap(Configuration.first(members))
    driver.start()
    if alone:
        driver.submit(AddServer("n1", "127.0.0.1:1")).result(10)
    else:
        driver.submit(Write(Command(SetKey("x", "1")).encode())).exception(10)
    STORES[driver] = machine.store
    yield driver
    del STORES[driver]
    driver.stop()
    storage.close()


def client_of(driver: Driver) -> FlaskClient:
    return client_app(driver, STORES[driver]).test_client()


def peer_of(driver: Driver) -> FlaskClient:
    return peer_app(driver).test_client()


def envelope(driver: Driver, **changes: Any) -> dict[str, Any]:
    """Return a valid pre-vote envelope from n2 as JSON values."""
    message = PreVote(sender="n2", recipient="n1", term=1, next_term=2, last_log_index=0, last_log_term=0)
    whole = wire.Envelope(
        sender="n2",
        cluster_id=driver.status.cluster_id,
        raft_address="127.0.0.1:2",
        http_address="127.0.0.1:8501",
        messages=(message,),
    )
    return {**msgspec.to_builtins(whole), **changes}


def test_write_is_read_back_with_its_indexes(driver: Driver) -> None:
    client = client_of(driver)
    index = client.put("/kv/a/b", data='{"value": "1", "flags": 5}').get_json()["modify_index"]
    assert client.get("/kv/a/b").get_json() == {"key": "a/b", "value": "1"}
    assert client.get("/kv/a/b?consistent=true&metadata=true").get_json() == {
        "key": "a/b",
        "value": "1",
        "modify_index": index,
        "create_index": index,
        "flags": 5,
    }
    assert client.put("/kv/a/b", data='{"value": "2", "cas": 1}').status_code == 409
    assert client.delete(f"/kv/a/b?cas={index}").status_code == 200
    assert client.get("/kv/a/b").status_code == 404


def test_lease_read_fails_if_lease_expires_during_read(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulates a pause between reading the value and responding."""
    client = client_of(driver)
    client.put("/kv/a", data='{"value": "1"}')
    assert client.get("/kv/a?consistency=leader").get_json()["value"] == "1"
    monkeypatch.setattr("node.web.client_api.time", SimpleNamespace(monotonic=lambda: math.inf))
    response = client.get("/kv/a?consistency=leader")
    assert response.status_code == 503
    assert response.get_json().get("error") == "leadership lost"


def test_leader_endpoints_match_konsul(driver: Driver) -> None:
    client = client_of(driver)
    assert client.get("/cluster/leader").get_json() == {
        "leader_id": "n1",
        "leader_addr": "127.0.0.1:1",
        "is_self": True,
    }
    status = client.get("/cluster/status").get_json()
    assert status["node_id"] == "n1"
    assert status["state"] == "Leader"
    assert status["leader_id"] == "n1"
    assert client.get("/cluster/peers").get_json() == {
        "peers": [{"id": "n1", "address": "127.0.0.1:1", "state": "Voter"}],
        "count": 1,
    }


def test_stopped_node_reports_shutdown(driver: Driver) -> None:
    client = client_of(driver)
    driver.stop()
    status = client.get("/cluster/status").get_json()
    assert status["state"] == "Shutdown"
    assert status["leader_id"] is None
    assert status["leader_addr"] is None
    ready = client.get("/health/ready")
    assert ready.status_code == 503
    assert ready.get_json()["cluster"]["state"] == "Shutdown"
    text = client.get("/metrics").get_data(as_text=True)
    assert '\nkonsul_raft_state{node_id="n1"} 3.0\n' in text
    assert '\nkonsul_raft_is_leader{node_id="n1"} 0.0\n' in text


def test_endpoints_report_no_leader(leaderless: Driver) -> None:
    client = client_of(leaderless)
    response = client.get("/cluster/leader")
    assert response.status_code == 503
    assert response.get_json() == {
        "error": "no leader",
        "message": "No leader is currently elected. The cluster may be initializing or partitioned.",
    }
    assert client.put("/kv/a", data='{"value": "1"}').get_json()["error"] == "no leader"
    assert client.get("/health/ready").status_code == 503
    assert client.get("/health/live").status_code == 200


def test_status_counts_messages_per_address(leaderless: Driver) -> None:
    """Refused messages count too: nothing listens at n2's address."""

    def sent() -> int:
        counts = client_of(leaderless).get("/cluster/status").get_json()["stats"]["messages_sent"]
        return int(counts.get("127.0.0.1:2", 0))

    before = sent()
    assert peer_of(leaderless).post(wire.PATH, json=envelope(leaderless)).status_code == 202
    wait_until(lambda: sent() > before, "the answer to a pre-vote is counted")


def deliver_heartbeat(driver: Driver) -> None:
    heartbeat = AppendEntries(
        sender="n2",
        recipient="n1",
        term=5,
        prev_log_index=0,
        prev_log_term=0,
        entries=(),
        leader_commit=0,
        lease_s=0.5,
        sent_at_s=0.0,
    )
    body = envelope(driver, messages=[msgspec.to_builtins(heartbeat)])
    assert peer_of(driver).post(wire.PATH, json=body).status_code == 202


def test_stopped_follower_reports_no_leader(leaderless: Driver) -> None:
    """Otherwise it could keep naming a deposed leader."""
    deliver_heartbeat(leaderless)
    leaderless.stop()
    assert leaderless.status.leader == "n2", "the last it heard of"
    client = client_of(leaderless)
    assert client.get("/cluster/status").get_json()["leader_id"] is None
    assert client.get("/health/ready").status_code == 503


def test_follower_redirects_write_to_leader(leaderless: Driver) -> None:
    deliver_heartbeat(leaderless)
    client = client_of(leaderless)
    response = client.put("/kv/a%20b?x=1", data='{"value": "1"}')
    assert response.status_code == 307
    assert response.get_json()["error"] == "not leader"
    assert response.headers["Location"] == "http://127.0.0.1:8501/kv/a%20b?x=1"


@pytest.mark.parametrize(
    "body",
    [
        *("", "{", "[]", "{}", '{"value": 1}', '{"value": "1", "cas": "x"}', '{"value": "1", "cas": -1}', "\xff"),
        '{"value": "1", "flags": 99999999999999999999999}',
        '{"value": "\\ud800"}',
        '{"value": "1", "sequence": 1}',
    ],
)
def test_invalid_write_changes_nothing(driver: Driver, body: str) -> None:
    before = driver.status.last_index
    response = client_of(driver).put("/kv/a", data=body.encode("latin-1"))
    assert response.status_code == 400
    assert set(response.get_json()) == {"error", "message"}
    assert driver.status.last_index == before


def test_overlong_client_id_is_rejected(driver: Driver) -> None:
    """Truncating it could merge two clients' sessions."""
    client = client_of(driver)
    client.put("/kv/a", json={"value": "1"})
    response = client.delete(f"/kv/a?client_id={'x' * 129}&sequence=1")
    assert response.status_code == 400
    assert client.get("/kv/a").status_code == 200


def test_invalid_boolean_flag_is_rejected(driver: Driver) -> None:
    """Treating it as false would silently give a stale read."""
    assert client_of(driver).get("/kv/a?consistent=yes").status_code == 400


def test_oversized_body_gets_json_error(driver: Driver) -> None:
    response = client_of(driver).put("/kv/a", data=b'{"value": "' + b"x" * 1024 * 1024 + b'"}')
    assert response.status_code == 413
    assert set(response.get_json()) == {"error", "message"}


@pytest.mark.parametrize("body", ["{}", '{"node_id": "n2"}', '{"node_id": "", "address": "h:1"}'])
def test_join_error_names_invalid_field(driver: Driver, body: str) -> None:
    response = client_of(driver).post("/cluster/join", data=body)
    assert response.status_code == 400
    assert "node_id" in response.get_json()["message"] or "address" in response.get_json()["message"]


def test_join_is_idempotent(driver: Driver) -> None:
    body = '{"node_id": "n1", "address": "127.0.0.1:1"}'
    assert client_of(driver).post("/cluster/join", data=body).get_json() == {"status": "ok"}


def test_join_rejects_address_of_another_member(driver: Driver) -> None:
    response = client_of(driver).post("/cluster/join", data='{"node_id": "n2", "address": "127.0.0.1:1"}')
    assert response.status_code == 400
    assert "belongs to n1" in response.get_json()["message"]


def test_core_metrics_have_node_label(driver: Driver) -> None:
    text = client_of(driver).get("/metrics").get_data(as_text=True)
    for name in ("state", "is_leader", "leader_changes_total", "peers_total", "last_index", "commit_index"):
        assert f'\nkonsul_raft_{name}{{node_id="n1"}} ' in text
    assert 'konsul_raft_state{node_id="n1"} 2.0' in text


def test_remaining_konsul_metrics_are_exported(driver: Driver) -> None:
    client = client_of(driver)
    client.put("/kv/a", data='{"value": "1"}')
    client.put("/kv/a", data='{"value": "1", "cas": 99}')
    client.post("/cluster/snapshot")
    text = client.get("/metrics").get_data(as_text=True)
    for sample in (
        'apply_total{command_type="set",node_id="n1"} 1.0',
        'apply_errors_total{command_type="set_cas",error_type="conflict",node_id="n1"} 1.0',
        'snapshot_total{node_id="n1"} 1.0',
        'restore_total{node_id="n1"} 0.0',
        'fsm_pending{node_id="n1"} 0.0',
        'commit_duration_seconds_count{node_id="n1"} 2.0',
        'snapshot_duration_seconds_count{node_id="n1"} 1.0',
        'apply_duration_seconds_bucket{le="+Inf",node_id="n1"} ',
    ):
        assert f"\nkonsul_raft_{sample}" in text
    assert "\n# TYPE konsul_raft_replication_lag gauge\n" in text


@pytest.mark.parametrize(
    ("changes", "status"),
    [
        ({"messages": [{"type": "Nonsense"}]}, 400),
        ({"messages": [{"type": "PreVote", "sender": "n2"}]}, 400),
        ({"messages": "x"}, 400),
        ({"sender": 7}, 400),
        ({"sender": "n3"}, 400),
        ({"raft_address": "nowhere"}, 400),
        ({"raft_address": "127.0.0.1:99999"}, 400),
        ({"cluster_id": "another"}, 403),
    ],
)
def test_invalid_envelope_is_rejected_without_effect(leaderless: Driver, changes: dict[str, Any], status: int) -> None:
    before = (leaderless.status.term, leaderless.status.last_index, leaderless.status.configuration)
    response = peer_of(leaderless).post(wire.PATH, json=envelope(leaderless, **changes))
    assert response.status_code == status
    assert set(response.get_json()) == {"error", "message"}
    assert (leaderless.status.term, leaderless.status.last_index, leaderless.status.configuration) == before


def test_malformed_json_on_the_raft_port_is_refused(leaderless: Driver) -> None:
    assert peer_of(leaderless).post(wire.PATH, data=b"{").status_code == 400


def test_a_message_for_another_node_is_refused(leaderless: Driver) -> None:
    body = envelope(leaderless)
    body["messages"][0]["recipient"] = "n3"
    assert peer_of(leaderless).post(wire.PATH, json=body).status_code == 421


def test_standalone_serves_keys_but_not_cluster_endpoints() -> None:
    store = KeyValueStore()
    client = client_app(Standalone(store), store).test_client()
    assert client.put("/kv/a", data='{"value": "1"}').status_code == 200
    assert client.get("/kv/a?consistent=true").get_json()["value"] == "1"
    response = client.get("/cluster/leader")
    assert response.status_code == 503
    assert response.get_json()["error"] == "clustering not enabled"


def all_apis(driver: Driver) -> dict[str, FlaskClient]:
    hosts = frozenset(["raft.example"])
    return {
        "/cluster/status": client_app(driver, STORES[driver], hosts=hosts).test_client(),
        wire.IDENTITY_PATH: peer_app(driver, hosts=hosts).test_client(),
        "/metrics": metrics_app(driver, hosts=hosts).test_client(),
    }


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "evil.example:8500"}, 421),
        ({"Host": "raft.example", "Origin": "http://evil.example"}, 403),
        ({"Host": "localhost", "Origin": "null"}, 403),
        ({"Host": "raft.example@evil.example"}, 400),
        ({"Host": "raft.example:80", "Origin": "https://raft.example"}, 200),
        ({"Host": "localhost:18500"}, 200),
        ({}, 200),
    ],
)
def test_every_api_checks_host_and_origin(driver: Driver, headers: dict[str, str], status: int) -> None:
    for path, client in all_apis(driver).items():
        response = client.get(path, headers=headers)
        assert response.status_code == status, path
        assert status == 200 or set(response.get_json()) == {"error", "message"}, path
        nowhere = client.get("/nowhere", headers=headers)
        assert nowhere.status_code == (404 if status == 200 else status), path


def test_cross_site_request_cannot_write(driver: Driver) -> None:
    """Browsers send a text/plain POST without a CORS preflight."""
    before = driver.status.last_index
    body = '{"items": {"a": "1"}}'
    page: dict[str, Any] = {"content_type": "text/plain", "headers": {"Origin": "http://evil.example"}}
    client = client_of(driver)
    assert client.post("/batch/kv/set", data=body, **page).status_code == 403
    assert client.post("/cluster/snapshot", **page).status_code == 403
    assert client.post("/cluster/join", data='{"node_id": "n2", "address": "127.0.0.1:2"}', **page).status_code == 403
    assert peer_of(driver).post(wire.PATH, data=msgspec.json.encode(envelope(driver)), **page).status_code == 403
    assert driver.status.last_index == before
    assert client.post("/batch/kv/set", data=body, content_type="text/plain").status_code == 200


def test_request_without_host_is_served(driver: Driver) -> None:
    """HTTP/1.0 has no Host header."""
    for path, client in all_apis(driver).items():
        assert client.get(path, environ_overrides={"HTTP_HOST": None}).status_code == 200
