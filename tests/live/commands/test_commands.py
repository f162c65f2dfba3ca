"""The commands for a running cluster. The tests share one, unless they change what `heal` cannot undo."""

from __future__ import annotations

import json
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests

from bench.backends.live.waiting import wait_until
from bench.core.operations import Outcome
from bench.workloads.key_value.requests import Put
from tests.live.clusters import under_one_leader
from tests.live.terminal import Terminal, terminal_in


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[Terminal]:
    with terminal_in(tmp_path_factory.mktemp("shared"), toxiproxy) as terminal:
        terminal.up()
        yield terminal


@pytest.fixture
def up(shared: Terminal) -> Iterator[Terminal]:
    """A terminal whose cluster has a leader and no faults."""
    wait_until(shared.leadership, "all nodes follow one leader")
    yield shared
    shared.run("heal").check_returncode()


def test_member_and_bandwidth_commands_change_the_cluster(terminal: Terminal) -> None:
    terminal.up("3 --spare 1 --profile low-latency")
    assert terminal.succeed("member", "join", "n4") == "n4 is a voter\n"

    def steps(leader: str) -> None:
        assert terminal.run("member", "join", "n1").returncode == 0
        assert leader == "n4" or terminal.run("member", "transfer", "n4").stdout == "n4 leads\n"
        assert terminal.status()["leader"] == "n4"
        assert terminal.run("member", "leave", "n1").stdout == "n1 is no longer a member\n"
        again = terminal.run("member", "leave", "n1")
        assert again.returncode == 2
        assert "n1 is not a member; the members are n2, n3, n4" in again.stderr

    under_one_leader(terminal.leadership, steps)
    assert terminal.run("member", "snapshot", "n4").stdout == "n4 has taken a snapshot\n"
    assert terminal.run("bandwidth", "n2", "n3", "16").stdout == "limited to 16 KiB/s: n2->n3, n3->n2\n"
    assert terminal.status()["links"] == {"n2->n3": "16 KiB/s", "n3->n2": "16 KiB/s"}
    assert terminal.run("heal", "--only", "bandwidth").stdout.splitlines()[0] == "healed: n2->n3, n3->n2"


def test_node_restarts_on_older_or_partial_data(terminal: Terminal) -> None:
    terminal.up()
    victim = terminal.succeed("kill", "follower").split()[0]
    assert terminal.run("disk", victim, "copy").stdout == f"the disk of {victim} is copied\n"
    assert terminal.run("restart", victim).returncode == 0
    running = terminal.run("disk", victim, "copy")
    assert running.returncode == 2
    assert f"{victim} is running and may be writing" in running.stderr
    assert terminal.run("restart", victim, "--older").stdout == f"{victim} is restarted\n"
    unknown = terminal.run("restart", victim, "--without", "manners")
    assert unknown.returncode == 2
    assert "there are log, snapshots" in unknown.stderr
    assert terminal.run("restart", victim).returncode == 0
    wait_until(
        lambda: terminal.run("member", "snapshot", victim).returncode == 0, "it has applied something to snapshot"
    )
    refused = terminal.run("restart", victim, "--without", "log")
    assert refused.returncode == 2
    assert f"{victim} did not start" in refused.stderr
    assert terminal.run("restart", victim, "--wipe").returncode == 0


def test_client_commands_use_client_links_and_are_recorded(up: Terminal) -> None:
    attempts: list[tuple[str, str, str]] = []

    def steps(leader: str) -> None:
        key, other = f"k{len(attempts)}", "n2" if leader == "n1" else "n1"
        attempts.append((key, leader, other))
        up.run("heal")
        written = up.run("put", key, "-1", "--node", other)
        assert written.stdout.startswith(f"{key} = -1, acknowledged by {leader} (index ")
        reads = [up.run("get", key, "--consistency", how, "--node", "follower") for how in ("leader", "consistent")]
        assert [read.stdout for read in reads] == ["-1\n", "-1\n"]
        assert up.run("delete", key).stdout.startswith(f"{key} is deleted, acknowledged by {leader} (index ")
        for command in ("get", "delete"):
            missing = up.run(command, key)
            assert missing.returncode == 2
            assert missing.stdout == ""
            assert missing.stderr == f"bench: there is no key {key}\n"
        assert up.run("cut", "client", leader, "--mode", "refuse").returncode == 0
        unanswered = up.run("put", key, "v")
        assert unanswered.returncode == 2
        assert unanswered.stdout == ""
        assert f"put {key} = v may or may not have happened" in unanswered.stderr

    under_one_leader(up.leadership, steps)
    key, leader, other = attempts[-1]
    assert up.run("kill", other).returncode == 0
    assert f"{other} is down, so no request was sent" in up.run("get", key, "--node", other).stderr
    history = [
        (op.request, op.node, op.outcome) for op in up.stored_run().evidence().history if key in op.request.objects
    ]
    assert (Put(key, "-1"), other, Outcome.FAILED) in history, "the follower redirected the client"
    assert (Put(key, "-1"), leader, Outcome.OK) in history
    assert (Put(key, "v"), leader, Outcome.UNKNOWN) in history
    assert len(history) == 10, "3 that were redirected, and 4 that were not"


def test_full_disk_stops_node_until_restart(up: Terminal) -> None:
    victim = up.succeed("disk", "follower", "full").split()[0]
    leader = wait_until(lambda: up.status()["leader"], "a leader")
    url = next(row["http"] for row in up.status()["nodes"] if row["node"] == leader)

    def state() -> str:
        return next(str(row["state"]) for row in up.status()["nodes"] if row["node"] == victim)

    def stopped() -> bool:
        requests.put(f"{url}/kv/k", json={"value": "v" * 100}, timeout=10)
        return state() == "down"

    wait_until(stopped, f"{victim} has stopped")
    assert up.run("restart", victim).returncode == 0
    assert state() == "running"


@pytest.mark.usefixtures("interceptor")
def test_disk_can_be_slow_or_fail_or_kill_during_fsync(up: Terminal) -> None:
    victim = up.succeed("disk", "follower", "slow", "20ms").split()[0]
    assert f"\n{victim} is slowed by 20 ms per fsync\nto list the links' proxies: " in up.run("status").stdout
    assert up.run("disk", victim, "slow", "0s").stdout == f"the disk of {victim} is fast again\n"

    def row() -> dict[str, Any]:
        return next(row for row in up.status()["nodes"] if row["node"] == victim)

    def stopped() -> bool:
        up.run("put", "k", "v")
        return bool(row()["state"] == "down")

    for command in (["disk", victim, "fail"], ["kill", victim, "--during-fsync"]):
        assert up.run(*command).returncode == 0
        armed = row()
        assert armed["faults"] or armed["state"] == "down"  # A node that is catching up syncs at once.
        wait_until(stopped, f"{victim} has stopped")
        assert row()["faults"] == []
        assert up.run("restart", victim).returncode == 0
        assert row()["state"] == "running"
        assert row()["faults"] == []


def test_a_second_partition_prints_the_groups_that_result(up: Terminal) -> None:
    up.succeed("partition", "n1", "n2,n3")
    assert "partition: {n1} | {n2} | {n3}" in up.run("partition", "n1,n2", "n3").stdout


def test_faults_are_injected_and_healed_from_another_terminal(up: Terminal) -> None:
    up.succeed("isolate", "leader")
    status = up.status()
    assert all("cut (blackhole)" in state for state in status["links"].values())
    assert sorted(map(len, status["groups"])) == [1, 2]
    (old,) = min(status["groups"], key=len)
    first, second = map(" ".join, status["groups"])
    assert f"\npartition: {{{first}}} | {{{second}}}\n" in up.run("status").stdout
    wait_until(lambda: up.status()["leader"] not in (None, old), "another leader")
    assert "dropped, delayed or failed by the faults: " in up.run("heal").stdout
    assert up.status()["links"] == {}

    def sources_in_leaders_log() -> set[str]:
        return {line.split()[0] for line in up.run("logs", "leader").stdout.splitlines()} & {"n1", "n2", "n3"}

    # A follower may have logged nothing, because a node logs only when its role changes.
    assert len(wait_until(sources_in_leaders_log, "the leader's lines")) == 1
    killed = up.succeed("kill", "follower").split()[0]
    assert {row["node"]: row["state"] for row in up.status()["nodes"]}[killed] == "down"
    again = up.run("kill", killed)
    assert again.returncode == 2
    assert f"{killed} is down; start it with: restart" in again.stderr
    up.run("restart", killed)
    up.run("pause", killed)
    assert {row["node"]: row["state"] for row in up.status()["nodes"]}[killed] == "paused"
    up.run("resume", killed)
    assert up.run("delay", "n1", "n2", "200ms", "--jitter", "20ms").returncode == 0
    assert up.status()["links"] == {"n1->n2": "200ms±20ms", "n2->n1": "200ms±20ms"}
    assert up.run("delay", "n1", "n2", "20ms").returncode == 0
    assert up.run("cut", "n3", "client", "--one-way").stdout == "cut (blackhole): n3->client\n"
    assert up.run("cut", "n1", "n2", "--one-way", "--mode", "hold").returncode == 0
    assert up.run("cut", "client", "n3", "--mode", "refuse").returncode == 0
    lines = up.run("heal", "n1", "n2", "--only", "delay").stdout.splitlines()
    assert lines[0] == "healed: n1->n2, n2->n1"
    assert lines[-1] == "still on n1->n2: cut (hold)"
    assert up.status()["links"] == {"n1->n2": "cut (hold)", "client->n3": "cut (refuse)", "n3->client": "cut (refuse)"}
    assert up.run("heal", "client", "n3").stdout.splitlines()[0] == "healed: client->n3, n3->client"
    assert up.run("heal", "n2", "n3").stdout.startswith("nothing to heal there")
    assert up.run("heal").stdout.splitlines()[0] == "healed: n1->n2"
    assert "Leader in term" in up.run("logs").stdout


def test_missing_leader_error_lists_paused_nodes_and_resume_resumes_all(up: Terminal) -> None:
    leader = wait_until(lambda: up.status()["leader"], "a leader")
    first, second = (row["node"] for row in up.status()["nodes"] if row["node"] != leader)
    assert [up.run("pause", node).returncode for node in (first, second)] == [0, 0]
    wait_until(lambda: up.status()["leader"] is None, f"{leader} has stepped down")
    message = up.run("isolate", "leader").stderr
    assert message.startswith(f"bench: there is no leader right now: {first} and {second} are paused; use `resume`, or")
    assert up.run("resume").stdout == f"{first} is resumed\n{second} is resumed\n"
    assert {row["state"] for row in up.status()["nodes"]} == {"running"}


def test_client_cut_affects_external_http_clients(up: Terminal) -> None:
    url = up.status()["nodes"][0]["http"]
    assert requests.get(f"{url}/health", timeout=5).status_code == 200
    assert up.run("cut", "client", "n1", "--mode", "refuse").returncode == 0
    with pytest.raises(requests.ConnectionError):
        requests.get(f"{url}/health", timeout=5)
    up.run("heal")
    assert requests.get(f"{url}/health", timeout=5).status_code == 200


def test_by_default_only_loopback_reaches_the_page(up: Terminal) -> None:
    url = json.loads(up.control_file().read_text())["url"]
    assert requests.get(url, timeout=30).ok
    with pytest.raises(requests.ConnectionError):
        requests.get(url.replace("127.0.0.1", "127.0.0.2"), timeout=30)


def test_metrics_pass_promtool_except_for_one_konsul_name(up: Terminal, promtool: str) -> None:
    for row in up.status()["nodes"]:
        metrics = requests.get(f"{row['http']}/metrics", timeout=10).text
        result = subprocess.run([promtool, "check", "metrics"], input=metrics, capture_output=True, text=True)
        warnings = (result.stdout + result.stderr).splitlines()
        assert warnings == ['konsul_raft_peers_total non-counter metrics should not have "_total" suffix']


def test_control_token_is_private_and_required(up: Terminal) -> None:
    assert stat.S_IMODE(up.control_file().stat().st_mode) == 0o600
    url = json.loads(up.control_file().read_text())["url"]
    assert requests.post(f"{url}/down", json={}, timeout=5).status_code == 401
    assert requests.post(f"{url}/down", json={}, headers={"Authorization": "Bearer x"}, timeout=5).status_code == 401
    assert up.run("status").returncode == 0


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["cut", "n1", "n1"], "there is no link from n1 to itself"),
        (["delay", "n1", "n1", "1ms"], "there is no link from n1 to itself"),
        (["delay", "n1", "n2", "1ms", "--jitter", "2ms"], "more than the latency"),
        (["partition", "n1,,n2", "n3"], "an empty node name"),
        (["cut", "n1", "n9"], "there is no node n9"),
        (["partition", "n1,n2", "n2,n3"], "n2 cannot be on two sides"),
        (["partition", "n1"], "at least two groups"),
        (["kill", "n7"], "there is no node n7"),
        (["member", "join", "n7"], "`up --spare` starts further nodes"),
        (["heal", "n1", "n2", "n3"], "a link has two sides"),
        (["heal", "n1", "n9"], "there is no node n9"),
        (["heal", "n1", "n1"], "there is no link from n1 to itself"),
        (["heal", "n1", "n2", "--only", "cuts"], "'cuts'"),
        (["delay", "n1", "n2", "fast"], "not a duration"),
        (["logs", "n9"], "there is no node n9"),
        (["get", "k", "--node", "n9"], "there is no node n9"),
        (["put", "..", "v"], "'..'"),
        (["resume", "nobody"], "there is no node nobody"),
    ],
)
def test_invalid_command_prints_one_line_and_changes_nothing(up: Terminal, arguments: list[str], message: str) -> None:
    result = up.run(*arguments)
    assert result.returncode == 2, result.stderr
    assert message in result.stderr
    assert len(result.stderr.splitlines()) == 1
    status = up.status()
    assert status["links"] == {}
    assert {row["state"] for row in status["nodes"]} == {"running"}
