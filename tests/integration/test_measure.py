"""The load generator against a server, and the cheapest measurement for real."""

from __future__ import annotations

import itertools
import json
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from flask import Flask, Response

from bench.cli import cli
from bench.live.waiting import wait_until
from bench.measure.load import Writer, drive
from bench.systems import find_system
from faults.errors import UserError
from faults.links import Address
from node.web.http import json_response
from node.web.serving import HttpServer

SYSTEM = find_system("konsul")


@pytest.fixture
def store() -> Iterator[tuple[Address, list[str]]]:
    """A server that takes writes, and what was written in the order in which it came."""
    written: list[str] = []
    app = Flask("store")

    @app.put("/kv/<key>")
    def write(key: str) -> Response:
        written.append(key)
        return json_response({}, 409 if key == "refused" else 200)

    server = HttpServer(app, socket.create_server(("127.0.0.1", 0)), connections=8)
    server.start()
    yield Address(*server.address), written
    server.stop()


def test_each_request_is_sent_once_and_answered_once(store: tuple[Address, list[str]]) -> None:
    address, written = store
    answers = list(
        drive(address, (SYSTEM.put_request(f"k{number}", "v" * number) for number in range(200)), connections=8)
    )
    assert sorted(written) == sorted(f"k{number}" for number in range(200))
    assert [answer.status for answer in answers] == [200] * 200
    assert all(answer.sent_s <= answer.answered_s for answer in answers)


def test_no_more_is_sent_than_is_asked_for(store: tuple[Address, list[str]]) -> None:
    address, written = store
    requests = (SYSTEM.put_request(str(number), "v") for number in itertools.count())
    first = next(iter(drive(address, requests)))
    assert first.status == 200
    assert written[0] == "0"
    assert len(written) <= 2


def test_a_refusal_is_an_answer(store: tuple[Address, list[str]]) -> None:
    address, _ = store
    requests = [SYSTEM.put_request("refused", "v"), SYSTEM.read_request("k")]
    assert [answer.status for answer in drive(address, requests)] == [409, 405]


def test_a_node_that_goes_away_is_an_error() -> None:
    listener = socket.create_server(("127.0.0.1", 0))
    requests = drive(Address(*listener.getsockname()[:2]), [SYSTEM.read_request("k")])
    listener.close()
    with pytest.raises(ConnectionRefusedError):
        next(requests)


def test_a_writer_turns_to_others_when_a_node_does_not_answer_or_is_down(store: tuple[Address, list[str]]) -> None:
    address, written = store
    with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        nodes = {"silent": silent, "down": down}
        places = {name: Address(*found.getsockname()[:2]) for name, found in nodes.items()}
        requests = (SYSTEM.put_request(str(number), "v") for number in itertools.count())
        with Writer({**places, "n1": address}, requests, SYSTEM.is_acknowledged) as writer:
            wait_until(lambda: len(writer.acknowledged) >= 20, "it is served")
    assert {one.node for one in writer.acknowledged} == {"n1"}
    assert len(written) >= len(writer.acknowledged)


@pytest.fixture
def measured(tmp_path: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], dict[str, Any]]:
    """What `measure` prints as JSON, by measurement and name."""
    monkeypatch.setenv("BENCH_STATE_DIR", str(tmp_path))
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))

    def measure(arguments: str) -> dict[str, Any]:
        done = CliRunner().invoke(cli, ["measure", "--json", *arguments.split()])
        assert done.exit_code == 0, done.output
        assert len(list(tmp_path.glob("measured-*.html"))) == 1
        return {f"{row['measurement']} {row['name']}".strip(): row for row in json.loads(done.stdout)["rows"]}

    return measure


def test_a_write_is_compared_with_one_that_goes_past_its_link(measured: Callable[[str], dict[str, Any]]) -> None:
    found = measured("writes --trials 20")
    assert list(found) == ["writes through its link", "writes directly", "writes the link adds"]
    for row in found.values():
        assert (row["unit"], row["n"], row["system"], row["profile"]) == ("ms", 20, "konsul", "default")
    assert 0 < found["writes directly"]["p50"] <= found["writes directly"]["max"]


@pytest.mark.parametrize(
    ("measurement", "alone", "compared"),
    [("start", "by hand", "of by hand"), ("writes", "started by hand", "the bench adds")],
)
def test_an_etcd_is_compared_with_one_that_was_started_by_hand(
    measured: Callable[[str], dict[str, Any]], measurement: str, alone: str, compared: str
) -> None:
    try:
        find_system("etcd").fetch(lambda _: None)
    except UserError as error:
        pytest.skip(str(error))
    found = measured(f"{measurement} --system etcd --trials 1")
    assert found[f"{measurement} {alone}"]["max"] > 0
    assert found[f"{measurement} {compared}"]["n"] == 1


@pytest.mark.parametrize("fault", ["kill", "pause", "deaf"])
def test_an_outage_is_a_detection_and_an_election_and_two_never_lead(
    measured: Callable[[str], dict[str, Any]], fault: str
) -> None:
    found = measured(f"detection election failover overlap --fault {fault} --trials 1")
    assert {row["n"] for row in found.values()} == {1}
    assert found["overlap"]["max"] == 0
    assert found["failover"]["max"] > found["election"]["max"] > 0


def test_the_last_byte_passes_after_the_command_and_before_the_cut_is_over(
    measured: Callable[[str], dict[str, Any]],
) -> None:
    found = measured("isolation --trials 2 --fault blackhole")
    assert found["isolation the last byte"]["max"] >= found["isolation between links"]["max"] >= 0
