"""What the live page is given, without a cluster and without a browser."""

from __future__ import annotations

import json
import queue
import threading
from pathlib import Path

import pytest
from flask.testing import FlaskClient

from bench.core.case import plan
from bench.dashboard.cache import Shared
from bench.dashboard.pages import MOST_STREAMS, watching
from bench.dashboard.recent import LONG_S, TAIL_BYTES, Recent
from bench.live.control import control_app
from bench.simulated.cluster import SimulatedCluster

TOKEN = {"Authorization": "Bearer secret"}
DAY_S = 86_400.0


class Made(list[int]):
    """Counts how often it was made."""

    def __call__(self) -> dict[str, int]:
        self.append(len(self))
        return {"look": len(self)}


@pytest.fixture
def made() -> Made:
    return Made()


# Shared by all pages


def test_nothing_is_made_until_somebody_reads_and_then_once_for_all(made: Made) -> None:
    looks = Shared(made, DAY_S)
    assert made == []
    assert [looks.newest() for _ in range(10)] == [{"look": 1}] * 10


def test_who_follows_gets_a_new_one_as_soon_as_it_is_outdated_and_an_end(made: Made) -> None:
    looks = Shared(made, DAY_S)
    first, second = looks.followed(), looks.followed()
    assert next(first) == next(second) == {"look": 1}
    looks.outdated()
    assert next(first) == next(second) == {"look": 2}
    looks.close()
    assert [*first, *second] == []


def test_who_waits_for_news_is_woken_by_them(made: Made) -> None:
    looks, seen = Shared(made, DAY_S), queue.SimpleQueue[dict[str, int]]()

    def follow() -> None:
        for look in looks.followed():
            seen.put(look)

    page = threading.Thread(target=follow, daemon=True)
    page.start()
    for number in range(1, 50):
        assert seen.get(timeout=10) == {"look": number}
        looks.outdated()
    looks.close()
    page.join(10)
    assert not page.is_alive()


def test_what_was_outdated_while_it_was_made_is_made_again() -> None:
    """It may have been looked at just before the change."""
    seen: list[int] = []

    def make() -> int:
        seen.append(len(seen))
        if len(seen) == 1:
            shared.outdated()
        return len(seen)

    shared = Shared(make, DAY_S)
    assert (shared.newest(), shared.newest(), shared.newest()) == (1, 2, 2)


def test_what_is_dear_is_made_seldom() -> None:
    """Its time of a core counts, and not how long it waits for others."""
    seen: list[int] = []

    def make() -> int:
        seen.append(sum(range(1_000_000)))
        return len(seen)

    looks = Shared(make, 0.0)
    assert [looks.newest() for _ in range(3)] == [1, 1, 1]


# By HTTP


@pytest.fixture
def looks(made: Made) -> Shared[dict[str, int]]:
    return Shared(made, DAY_S)


@pytest.fixture
def client(looks: Shared[dict[str, int]]) -> FlaskClient:
    happened = [(1, 0.5, "n1", "<script>"), (2, 1.0, "bench", "kills n1")]
    watched = watching(looks, Shared(lambda: "<svg/>", DAY_S), lambda after: happened[after:])
    return control_app("secret", {}, watched).test_client()


def test_the_page_is_for_everybody_and_what_it_shows_for_who_has_the_token(client: FlaskClient, made: Made) -> None:
    page = client.get("/")
    assert (page.status_code, b"dashboard.js" in page.data) == (200, True)
    for script in ("/static/dashboard.js", "/static/dashboard.css", "/report/axis.js", "/report/axis.css"):
        assert client.get(script).status_code == 200
    for path in ("/look", "/looks", "/picture", "/static", "/report/../pages.py"):
        assert client.get(path).status_code in (401, 404), path
        assert client.get(path, headers={"Authorization": "Bearer other"}).status_code in (401, 404), path
    assert made == []


def test_the_page_runs_no_script_but_ours_and_stands_in_no_other(client: FlaskClient) -> None:
    policy = client.get("/").headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy
    assert "script-src 'self';" in policy
    assert "frame-ancestors 'none'" in policy


@pytest.mark.parametrize("headers", [{"Host": "evil.example"}, {"Host": "127.0.0.1.evil.example:80"}])
@pytest.mark.parametrize("path", ["/", "/static/dashboard.js", "/look"])
def test_a_name_that_was_made_to_lead_here_leads_to_nothing(
    client: FlaskClient, path: str, headers: dict[str, str]
) -> None:
    assert client.get(path, headers=TOKEN | headers).status_code == 400


def test_a_page_is_told_what_happened_since_it_asked_last(client: FlaskClient) -> None:
    whole = client.get("/look", headers=TOKEN).get_json()
    assert whole == {"look": 1, "happened": [[1, 0.5, "n1", "<script>"], [2, 1.0, "bench", "kills n1"]]}
    assert client.get("/look?after=1", headers=TOKEN).get_json()["happened"] == [[2, 1.0, "bench", "kills n1"]]


def test_a_stream_has_each_look_and_says_when_the_cluster_ends(
    client: FlaskClient, looks: Shared[dict[str, int]]
) -> None:
    events = client.get("/looks", headers=TOKEN, buffered=False).iter_encoded()
    first = json.loads(next(events).removeprefix(b"data: "))
    looks.outdated()
    second = json.loads(next(events).removeprefix(b"data: "))
    assert [(one["look"], len(one["happened"])) for one in (first, second)] == [(1, 2), (2, 0)]
    looks.close()
    assert list(events) == [b"event: end\ndata: \n\n"]


def test_a_page_too_many_gets_no_stream_until_another_has_left(client: FlaskClient) -> None:
    streams = [client.get("/looks", headers=TOKEN, buffered=False) for _ in range(MOST_STREAMS)]
    assert [stream.status_code for stream in streams] == [200] * MOST_STREAMS
    assert client.get("/looks", headers=TOKEN).status_code == 204
    streams[0].close()
    assert client.get("/looks", headers=TOKEN, buffered=False).status_code == 200


# The last minute


def record(event: str, at_s: float, **fields: object) -> bytes:
    return json.dumps({"event": event, "at_s": at_s, **fields}, separators=(",", ":")).encode() + b"\n"


def minute(trace: Path, now_s: float) -> list[tuple[str, float]]:
    """What the evidence has of a trace at that time."""
    with SimulatedCluster(plan(1)) as cluster:
        cluster.pass_time(now_s)
        found = Recent(cluster, {"n1": trace}).evidence().traces["n1"]
    return [(one["event"], one["at_s"]) for one in found]


def test_a_minute_has_what_lasts_since_before_it_and_no_half_line(tmp_path: Path) -> None:
    trace = tmp_path / "trace.jsonl"
    before, within = 1.0, LONG_S + 30
    trace.write_bytes(
        record("start", before, term=0)
        + record("role", before, term=1, role="Leader")
        + record("commit", before, term=1, commit_index=2)
        + b'{"event":"comm\n'
        + record("commit", within, term=1, commit_index=3)
        + record("lease", within, term=1)
        + b'{"event":"commit","at'
    )
    assert minute(trace, LONG_S + 60) == [("start", before), ("role", before), ("commit", within)]


def test_of_a_trace_that_nobody_has_read_for_long_the_end_is_read_and_who_leads(tmp_path: Path) -> None:
    trace = tmp_path / "trace.jsonl"
    old, new = record("commit", 100.0, term=1, commit_index=1), record("commit", 101.0, term=1, commit_index=2)
    trace.write_bytes(
        record("start", 1.0, term=0)
        + record("role", 2.0, term=1, role="Candidate")
        + record("role", 3.0, term=1, role="Leader")
        + old * (TAIL_BYTES // len(old))
        + new
    )
    found = minute(trace, 110.0)
    assert found[:2] == [("start", 1.0), ("role", 3.0)]
    assert found[-1] == ("commit", 101.0)


def test_a_line_that_was_being_written_is_read_once_it_is_whole(tmp_path: Path) -> None:
    trace, line = tmp_path / "trace.jsonl", record("role", 2.0, term=1, role="Leader")
    with SimulatedCluster(plan(1)) as cluster:
        recent = Recent(cluster, {"n1": trace})
        found = []
        for part in (record("start", 1.0, term=0) + line[:20], line[20:]):
            with trace.open("ab") as stream:
                stream.write(part)
            found.append([one["event"] for one in recent.evidence().traces["n1"]])
    assert found == [["start"], ["start", "role"]]


def test_a_trace_that_is_not_there_yet_has_nothing(tmp_path: Path) -> None:
    assert minute(tmp_path / "trace.jsonl", 1.0) == []


def test_many_pages_wait_for_one_look(made: Made) -> None:
    begun, go_on = threading.Event(), threading.Event()

    def slow() -> dict[str, int]:
        begun.set()
        assert go_on.wait(10)
        return made()

    looks = Shared(slow, DAY_S)
    pages = [threading.Thread(target=looks.newest) for _ in range(10)]
    for page in pages:
        page.start()
    assert begun.wait(10)
    go_on.set()
    for page in pages:
        page.join()
    assert made == [0]
