"""The running bench's own API, without a cluster."""

from __future__ import annotations

import errno
import os
from typing import Any
from unittest.mock import MagicMock

import msgspec
import pytest
import requests
from flask.testing import FlaskClient

from bench.core.operations import Outcome
from bench.dashboard.cache import Shared
from bench.dashboard.pages import MOST_STREAMS, watching
from bench.live import registry
from bench.live.background import BackgroundScenario
from bench.live.cluster import LiveCluster
from bench.live.control import Served, control_app
from bench.live.control_client import send_command
from bench.live.control_commands import Command, Commands
from faults.links import Kind, Link, Mode

TOKEN = {"Authorization": "Bearer secret"}


class NothingAsked(msgspec.Struct):
    pass


class NodeAsked(msgspec.Struct, forbid_unknown_fields=True):
    node: str


class Asked(list[NodeAsked]):
    """What was performed."""

    def kill(self, asked: NodeAsked) -> dict[str, Any]:
        if asked.node == "n9":
            raise ValueError("there is no n9")
        self.append(asked)
        return {"node": asked.node}

    def fail(self, _: NothingAsked) -> dict[str, Any]:
        raise RuntimeError("a bug")

    def write(self, _: NothingAsked) -> dict[str, Any]:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.fixture
def asked() -> Asked:
    return Asked()


@pytest.fixture
def client(asked: Asked) -> FlaskClient:
    commands: dict[str, Command] = {
        "kill": (NodeAsked, asked.kill),
        "fail": (NothingAsked, asked.fail),
        "write": (NothingAsked, asked.write),
    }
    return control_app("secret", commands).test_client()


def test_who_has_the_token_is_obeyed(client: FlaskClient, asked: Asked) -> None:
    answer = client.post("/kill", json={"node": "n1"}, headers=TOKEN)
    assert (answer.status_code, answer.get_json()) == (200, {"node": "n1"})
    assert asked == [NodeAsked("n1")]


@pytest.mark.parametrize("headers", [{}, {"Authorization": "Bearer other"}, {"Authorization": "Bearer secré"}])
@pytest.mark.parametrize(("method", "path"), [("POST", "/kill"), ("GET", "/kill"), ("POST", "/x"), ("GET", "/a/b")])
def test_who_has_no_token_is_told_nothing_else(
    client: FlaskClient, asked: Asked, method: str, path: str, headers: dict[str, str]
) -> None:
    answer = client.open(path, method=method, json={"node": "n1"}, headers=headers)
    assert (answer.status_code, answer.get_json()) == (401, {"error": "the token is wrong"})
    assert asked == []


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "evil.example"}, 400),
        ({"Host": "127.0.0.1.evil.example:80"}, 400),
        ({"Host": "127.0.0.1@evil.example"}, 400),
        ({"Origin": "http://evil.example"}, 403),
        ({"Origin": "http://127.0.0.1@evil.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": ""}, 403),
        ({"Origin": "http://[127.0.0.1"}, 403),
        ({"Host": "127.0.0.1:18000", "Origin": "http://127.0.0.1:3000"}, 403),
        ({"Host": "127.0.0.1:18000", "Origin": "http://localhost:18000"}, 403),
        ({"Host": "127.0.0.1:18000", "Origin": "http://127.0.0.1:18000"}, 200),
        ({"Host": "localhost"}, 200),
    ],
)
def test_no_website_breaks_a_cluster_even_with_the_token(
    client: FlaskClient, asked: Asked, headers: dict[str, str], status: int
) -> None:
    answer = client.post("/kill", json={"node": "n1"}, headers=TOKEN | headers)
    assert answer.status_code == status
    assert set(answer.get_json()) == ({"node"} if status == 200 else {"error"})
    assert bool(asked) == (status == 200)


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "said"),
    [
        ("POST", "/x", b"", 404, "there is no command x"),
        ("POST", "/a/b", b"", 404, "not found"),
        ("GET", "/kill", b"", 405, "not allowed"),
        ("POST", "/kill", b"{", 400, "truncated"),
        ("POST", "/kill", b'{"node": "n1", "hard": true}', 400, "hard"),
        ("POST", "/kill", b'{"node": "n9"}', 400, "there is no n9"),
        ("POST", "/kill", b" " * 65 * 1024, 413, "exceeds"),
        ("POST", "/write", b"{}", 500, "No space left on device; make room"),
        ("POST", "/fail", b"", 500, "internal error"),
    ],
)
def test_whatever_is_asked_wrongly_is_answered_in_json(
    client: FlaskClient, method: str, path: str, body: bytes, status: int, said: str
) -> None:
    answer: Any = client.open(path, method=method, data=body, headers=TOKEN)
    assert answer.status_code == status
    assert said in answer.get_json()["error"]


def test_a_key_opens_once_and_nothing_but_the_door(client: FlaskClient, asked: Asked) -> None:
    """Others on the machine can read with which address a browser was started."""
    assert client.post("/key").status_code == 401
    key = client.post("/key", headers=TOKEN).get_json()["key"]
    headers = {"Authorization": f"Bearer {key}"}
    assert client.post("/kill", json={"node": "n1"}, headers=headers).status_code == 401
    assert client.post("/token", headers=headers | {"Origin": "http://evil.example"}).status_code == 403
    key = client.post("/key", headers=TOKEN).get_json()["key"]
    headers = {"Authorization": f"Bearer {key}"}
    assert client.post("/token", headers=headers).get_json() == {"token": "secret"}
    assert client.post("/token", headers=headers).status_code == 401
    assert asked == []


def test_every_page_hears_that_the_cluster_ends() -> None:
    """Otherwise it goes on asking."""
    looks, nothing = Shared(lambda: {"look": 1}, lasts_s=3600.0), Shared(lambda: "", lasts_s=3600.0)
    served = Served(control_app("secret", {}, watching(looks, nothing, lambda _: [])))
    served.start()
    pages = [requests.get(f"{served.url}/looks", headers=TOKEN, stream=True, timeout=10) for _ in range(MOST_STREAMS)]
    looks.close()
    served.stop()
    assert [page.content.endswith(b"event: end\ndata: \n\n") for page in pages] == [True] * MOST_STREAMS


def cluster_of(**attributes: Any) -> MagicMock:
    made = {"recording": MagicMock(), "system": MagicMock(), "warnings": [], "timeline": [], **attributes}
    return MagicMock(spec=LiveCluster, **made)


def test_pages_are_told_of_a_command_that_did_something() -> None:
    changes: list[int] = []
    cluster = cluster_of()
    commands = Commands(cluster, lambda _: None, lambda: changes.append(1))
    kind, perform = commands.table["disk"]
    perform(kind(node="n1", action="copy"))
    assert changes == []
    cluster.copy_disk.side_effect = lambda node: cluster.timeline.append({"event": "copied"}) or node
    perform(kind(node="n1", action="copy"))
    assert changes == [1]


@pytest.mark.parametrize(
    ("command", "asked", "is_blamed"),
    [
        ("kill", {"node": "n1"}, True),
        ("put", {"key": "x", "value": "1"}, True),
        ("delete", {"key": "x"}, True),
        ("get", {"key": "x"}, False),
    ],
)
def test_who_breaks_or_writes_something_while_a_story_is_told_meddles_with_it_and_who_reads_does_not(
    monkeypatch: pytest.MonkeyPatch, command: str, asked: dict[str, str], is_blamed: bool
) -> None:
    meddled: list[str] = []
    monkeypatch.setattr(BackgroundScenario, "meddled", lambda _, command: meddled.append(command))
    cluster = cluster_of(nodes=["n1"])
    cluster.state.return_value = "running"
    cluster.redirecting_client.return_value.call.return_value.outcome = Outcome.OK
    kind, perform = Commands(cluster, lambda _: None).table[command]
    perform(kind(**asked))
    assert meddled == [command] * is_blamed


@pytest.mark.parametrize(
    ("asked", "cut"),
    [
        (("n1", "n2", False), {Link("n1", "n2"), Link("n2", "n1")}),
        (("n1", "n2", True), {Link("n1", "n2")}),
        (("client", "n2", True), {Link("client", "n2")}),
    ],
)
def test_a_cut_one_way_loses_what_the_first_sends_to_the_second(asked: tuple[str, str, bool], cut: set[Link]) -> None:
    cluster = cluster_of(network=MagicMock())
    cluster.resolve = str
    Commands(cluster, lambda _: None).cut(*asked, mode=Mode.HOLD)
    cluster.network.cut.assert_called_once_with(cut, Mode.HOLD)


@pytest.mark.parametrize("only", [None, Kind.CUT])
def test_only_the_faults_that_are_named_are_healed(only: Kind | None) -> None:
    cluster = cluster_of(network=MagicMock())
    cluster.resolve = str
    Commands(cluster, lambda _: None).heal("n1", "n2", only)
    cluster.network.heal.assert_called_once_with({Link("n1", "n2"), Link("n2", "n1")}, only)


def test_whoever_asks_is_told_what_the_bench_did_meanwhile_without_being_asked() -> None:
    """Toxiproxy may have to be started again for any command, which breaks every connection."""
    cluster = cluster_of(warnings=["long ago"], resolve=str)

    def copied(node: str) -> str:
        cluster.warnings.append("it had to be started again")
        return node

    cluster.copy_disk.side_effect = copied
    kind, perform = Commands(cluster, lambda _: None).table["disk"]
    assert perform(kind(node="n1", action="copy")) == {"node": "n1", "warnings": ["it had to be started again"]}
    cluster.copy_disk.side_effect = lambda node: node
    assert perform(kind(node="n1", action="copy")) == {"node": "n1", "warnings": []}


def test_what_was_not_asked_for_is_told_on_stderr_beside_the_answer(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    entry = registry.Registered("http://127.0.0.1:1", "token", 1, "folder")
    monkeypatch.setattr(registry, "look_up", lambda _: entry)
    answer = MagicMock(status_code=200)
    answer.json.return_value = {"node": "n1", "warnings": ["it had to be started again"]}
    monkeypatch.setattr("requests.Session.post", lambda *_, **__: answer)
    assert send_command("default", "kill", node="n1") == {"node": "n1"}
    assert capsys.readouterr().err == "bench: it had to be started again\n"
