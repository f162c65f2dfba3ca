"""The dashboard's cache, routes and trace reader, tested without a browser."""

from __future__ import annotations

import itertools
import json
import threading
from pathlib import Path
from unittest.mock import MagicMock

import pytest
from flask.testing import FlaskClient

from bench.backends.live.waiting import wait_until
from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.outages.availability import write_gaps
from bench.control.api import control_app
from bench.control.dashboard import open_pages
from bench.control.dashboard.open_pages import OpenPages
from bench.control.dashboard.pages import cluster_blueprint, with_cache
from bench.control.dashboard.recent import TAIL_BYTES, WINDOW_S, RecentActivity
from bench.workloads.key_value.requests import Put
from tests.plans import plan

TOKEN = {"Authorization": "Bearer secret"}
DAY_S = 86_400.0


class Calls(list[int]):
    """A fake status function that counts its calls."""

    def __call__(self) -> dict[str, int]:
        self.append(len(self))
        return {"version": len(self)}


@pytest.fixture
def calls() -> Calls:
    return Calls()


# Cache


def test_value_is_computed_lazily_and_once(calls: Calls) -> None:
    cache = with_cache(calls, DAY_S)
    assert calls == []
    assert [cache() for _ in range(10)] == [{"version": 1}] * 10


def test_value_invalidated_during_computation_is_recomputed() -> None:
    """The computation may have read the state just before the change."""
    seen: list[int] = []

    def compute() -> int:
        seen.append(len(seen))
        return len(seen)

    cached = with_cache(compute, DAY_S, lambda: min(1, len(seen)))
    assert cached() == 1
    assert cached() == 2
    assert cached() == 2


def test_expensive_value_is_cached_beyond_its_ttl() -> None:
    """The budget counts CPU time, not wall-clock time."""
    seen: list[int] = []

    def compute() -> int:
        seen.append(sum(range(1_000_000)))
        return len(seen)

    cache = with_cache(compute, 0.0)
    assert [cache() for _ in range(3)] == [1, 1, 1]


def test_expensive_value_is_computed_again_soon_after_a_change(calls: Calls) -> None:
    """A violation shows seconds after its fault. A check that a busy machine has slowed must not hide it for long."""
    version = 0
    days_s = itertools.count(step=DAY_S)
    cache = with_cache(calls, 0.0, lambda: version, clock=lambda: next(days_s))
    assert [cache(), cache()] == [{"version": 1}] * 2
    version = 1
    assert [cache(), cache()] == [{"version": 2}, {"version": 3}]


# Routes


@pytest.fixture
def client(calls: Calls) -> FlaskClient:
    events = [(1, 0.5, "n1", "<script>"), (2, 1.0, "bench", "kills n1")]
    commands = MagicMock(status=lambda **_: calls())
    commands.feed.after = lambda number: events[number:]
    blueprint = cluster_blueprint(MagicMock(), commands, OpenPages())
    return control_app("secret", {}, blueprint).test_client()


def test_page_is_public_but_cluster_data_needs_the_token(client: FlaskClient, calls: Calls) -> None:
    page = client.get("/")
    assert page.status_code == 200
    assert b"dashboard.js" in page.data
    for script in ("/static/dashboard.js", "/static/dashboard.css", "/report/chart.js", "/report/chart.css"):
        assert client.get(script).status_code == 200
    for path in ("/poll", "/picture", "/static", "/report/../pages.py"):
        assert client.get(path).status_code in (401, 404), path
        assert client.get(path, headers={"Authorization": "Bearer other"}).status_code in (401, 404), path
    assert calls == []


def test_policy_forbids_foreign_scripts_and_framing(client: FlaskClient) -> None:
    policy = client.get("/").headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy
    assert "script-src 'self';" in policy
    assert "frame-ancestors 'none'" in policy


@pytest.mark.parametrize("headers", [{"Host": "evil.example"}, {"Host": "127.0.0.1.evil.example:80"}])
@pytest.mark.parametrize("path", ["/", "/static/dashboard.js", "/poll"])
def test_dns_rebinding_is_rejected(client: FlaskClient, path: str, headers: dict[str, str]) -> None:
    assert client.get(path, headers=TOKEN | headers).status_code == 400


def test_poll_returns_events_after_the_given_number(client: FlaskClient) -> None:
    whole = client.get("/poll", headers=TOKEN).get_json()
    assert whole == {"version": 1, "events": [[1, 0.5, "n1", "<script>"], [2, 1.0, "bench", "kills n1"]]}
    assert client.get("/poll?after=1", headers=TOKEN).get_json()["events"] == [[2, 1.0, "bench", "kills n1"]]


def test_poll_after_a_command_has_a_new_status(calls: Calls) -> None:
    commands = MagicMock(status=lambda **_: calls())
    commands.feed.after = lambda _: []
    client = control_app("secret", {}, cluster_blueprint(MagicMock(), commands, OpenPages())).test_client()
    client.get("/poll", headers=TOKEN)
    commands.last_change = object()
    assert client.get("/poll", headers=TOKEN).get_json()["version"] == 2


def test_the_end_waits_for_each_open_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_pages, "CLOSED_AFTER_S", DAY_S)
    pages = OpenPages()
    assert pages.admit("first")
    assert pages.admit("second")
    ending = threading.Thread(target=pages.announce_end, daemon=True)
    ending.start()
    wait_until(lambda: not pages.admit("first"), "the first page gets the news")
    ending.join(0.1)
    assert ending.is_alive()
    assert not pages.admit("second")
    ending.join()


def test_the_end_does_not_wait_for_a_closed_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_pages, "CLOSED_AFTER_S", 0.01)
    pages = OpenPages()
    pages.admit("closed")
    pages.announce_end()


# The last minute


def record(event: str, at_s: float, **fields: object) -> bytes:
    return json.dumps({"event": event, "at_s": at_s, **fields}, separators=(",", ":")).encode() + b"\n"


def recent_events(trace: Path, now_s: float) -> list[tuple[str, float]]:
    """Return the trace's events that are in the evidence at `now_s`."""
    with SimulatedCluster(plan(1)) as cluster:
        cluster.backend.pass_time(now_s)
        events = RecentActivity(cluster, {"n1": trace}).evidence().traces["n1"]
    return [(item["event"], item["at_s"]) for item in events]


def test_window_keeps_old_state_events_and_skips_partial_lines(tmp_path: Path) -> None:
    trace = tmp_path / "trace.jsonl"
    before, within = 1.0, WINDOW_S + 30
    trace.write_bytes(
        record("start", before, term=0)
        + record("role", before / 2, term=1, role="Candidate")
        + record("role", before, term=1, role="Leader")
        + record("commit", before, term=1, commit_index=2)
        + b'{"event":"comm\n'
        + record("commit", within, term=1, commit_index=3)
        + record("lease", within, term=1)
        + b'{"event":"commit","at'
    )
    assert recent_events(trace, WINDOW_S + 60) == [("start", before), ("role", before), ("commit", within)]


def test_long_trace_yields_its_tail_and_the_last_role(tmp_path: Path) -> None:
    trace = tmp_path / "trace.jsonl"
    old, new = record("commit", 100.0, term=1, commit_index=1), record("commit", 101.0, term=1, commit_index=2)
    trace.write_bytes(
        record("start", 1.0, term=0)
        + record("role", 2.0, term=1, role="Candidate")
        + record("role", 3.0, term=1, role="Leader")
        + old * (TAIL_BYTES // len(old))
        + new
    )
    events = recent_events(trace, 110.0)
    assert events[:2] == [("start", 1.0), ("role", 3.0)]
    assert events[-1] == ("commit", 101.0)


def test_partial_line_is_read_once_complete(tmp_path: Path) -> None:
    trace, line = tmp_path / "trace.jsonl", record("role", 2.0, term=1, role="Leader")
    with SimulatedCluster(plan(1)) as cluster:
        recent = RecentActivity(cluster, {"n1": trace})
        events = []
        for part in (record("start", 1.0, term=0) + line[:20], line[20:]):
            with trace.open("ab") as stream:
                stream.write(part)
            events.append([item["event"] for item in recent.evidence().traces["n1"]])
    assert events == [["start"], ["start", "role"]]


def test_missing_trace_is_empty(tmp_path: Path) -> None:
    assert recent_events(tmp_path / "trace.jsonl", 1.0) == []


def test_concurrent_readers_share_one_computation(calls: Calls) -> None:
    begun, proceed = threading.Event(), threading.Event()

    def slow() -> dict[str, int]:
        begun.set()
        assert proceed.wait(10)
        return calls()

    cache = with_cache(slow, DAY_S)
    pages = [threading.Thread(target=cache) for _ in range(10)]
    for page in pages:
        page.start()
    assert begun.wait(10)
    proceed.set()
    for page in pages:
        page.join()
    assert calls == [0]


def test_outage_lasts_until_now_while_a_write_hangs() -> None:
    with SimulatedCluster(plan(1)) as cluster:
        cluster.pause(cluster.wait_for_leader())
        cluster.history.invoked(99, "n1", Put("x", "1"), cluster.now_s)
        cluster.backend.pass_time(cluster.now_s + 5)
        assert write_gaps(RecentActivity(cluster, {}).evidence())[0].lasted_s == pytest.approx(5)
