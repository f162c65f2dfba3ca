"""The dashboard's layout in a real browser. The tests supply the cluster's status, so no node runs."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from flask import Blueprint, jsonify

from bench.backends.simulated.backend import SimulatedCluster
from bench.control.api import ControlServer, control_app
from bench.control.dashboard.recent import RecentActivity
from bench.core.verdict import CheckResult, Verdict
from bench.report.link_matrix import link_label
from faults.links import LinkState, Mode
from tests.live.browser import errors
from tests.live.commands.live_page import Page, link
from tests.plans import plan

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

pytestmark = pytest.mark.long

LAPTOP = (1366, 768)
PHONE = (420, 800)
LONG_TEXT = "a text that needs several lines " * 20
CUT = link_label(LinkState(cut=Mode.BLACKHOLE))
DELAY = link_label(LinkState(latency_ms=200, jitter_ms=20))

BOXES = """
const fixed = "section, button, select, input, th, #map [data-node] rect";
return [...document.querySelectorAll(fixed)].map((element) => element.getBoundingClientRect().toJSON());
"""
VISIBLE_TEXTS = """
const [selector, done] = arguments;
const observer = new IntersectionObserver((entries) => {
  observer.disconnect();
  done(entries.filter((entry) => entry.intersectionRatio > 0.99).map((entry) => entry.target.textContent));
});
document.querySelectorAll(selector).forEach((element) => observer.observe(element));
"""
LINE_SHAPE = """
const [shaft, sign] = arguments[0].querySelectorAll("path");
return {
  wavy: shaft.getBBox().height > 4,
  broken: getComputedStyle(shaft).strokeDasharray !== "none",
  marked: sign.getBBox().height > 4,
};
"""
NODE_AT_ARROW = """
const sign = arguments[0].querySelector(".sign");
const { x, width } = sign.getBBox();
const ahead = new DOMPoint(x + width + 15, 0).matrixTransform(sign.getScreenCTM());
return document.elementFromPoint(ahead.x, ahead.y).closest("[data-node]").dataset.node;
"""


@functools.cache
def timeline(size: int) -> str:
    with SimulatedCluster(plan(size)) as cluster:
        for price in range(7):
            cluster.put("price", str(price))
        cluster.network.isolate("n1")
        cluster.wait(0.5)
        return RecentActivity(cluster, {}).picture()


class FakeCluster:
    """A control API that serves `status` and `violation`, records heals, and rejects all other commands."""

    def __init__(self, size: int) -> None:
        self.names = list(plan(size).nodes)
        healthy = {"state": "running", "faults": [], "term": 2, "commit_index": 4, "applied_index": 4}
        rows = [{**healthy, "node": name, "role": "Leader" if name == "n1" else "Follower"} for name in self.names]
        self.status: dict[str, Any] = {
            "nodes": rows,
            "applications": [],
            "leader": "n1",
            "reports_leader": True,
            "has_one_leader": True,
            "disagreements": [],
            "link_labels": {},
            "groups": [],
            "prometheus": "http://127.0.0.1",
            "alerts": [],
            "clients": {"workload": None, "clients": 0, "acknowledged_per_s": 0},
            "events": [],
            "folder": "runs/1",
        }
        self.violation: CheckResult | None = None
        self.heals: list[dict[str, Any]] = []
        picture = timeline(size)
        routes = Blueprint("cluster", __name__)
        routes.add_url_rule("/poll", "poll", lambda: self.status)
        routes.add_url_rule("/picture", "picture", lambda: picture)
        routes.add_url_rule("/violation", "violation", lambda: jsonify(msgspec.to_builtins(self.violation)))
        self.server = ControlServer(control_app("token", {"heal": (dict, self.heal)}, routes))

    def heal(self, arguments: dict[str, Any]) -> dict[str, Any]:
        self.heals.append(arguments)
        return {"warnings": [LONG_TEXT]}

    def isolate(self, *nodes: str) -> None:
        pairs = itertools.permutations(self.names, 2)
        self.status["link_labels"] = {f"{a}->{b}": CUT + DELAY for a, b in pairs if a in nodes or b in nodes}

    def open(self, browser: Chrome, screen: tuple[int, int] = LAPTOP) -> Page:
        metrics = {"width": screen[0], "height": screen[1], "deviceScaleFactor": 1, "mobile": False}
        browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        page = Page(browser, f"{self.server.url}/#token")
        page.until(lambda: browser.find_elements("css selector", "#picture svg"), "the page shows the timeline")
        return page


@pytest.fixture
def fake(size: int, browser: Chrome) -> Iterator[FakeCluster]:
    cluster = FakeCluster(size)
    yield cluster
    logged = errors(browser)
    cluster.server.stop()
    assert logged == []


def visible_texts(page: Page, selector: str) -> list[str]:
    """Return the texts of the matching elements that neither the screen nor a scrolling pane cuts off."""
    return list(page.browser.execute_async_script(VISIBLE_TEXTS, selector))


@pytest.mark.parametrize("size", [3, 9])
def test_nodes_and_timeline_share_one_screen(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    for selector in ("#nodes th", "#map text", "#picture .name"):
        assert set(fake.names) <= set(visible_texts(page, selector)), selector
    extent = browser.execute_script(
        "const root = document.documentElement; return [root.scrollWidth, root.scrollHeight]"
    )
    assert tuple(extent) == LAPTOP


@pytest.mark.parametrize(("size", "screen"), [(3, LAPTOP), (9, LAPTOP), (3, PHONE)])
def test_nothing_moves_when_the_cluster_changes(fake: FakeCluster, browser: Chrome, screen: tuple[int, int]) -> None:
    page = fake.open(browser, screen)
    page.find("#more").click()
    before = browser.execute_script(BOXES)

    fake.isolate("n1")
    first, second, third, *_ = fake.status["nodes"]
    first.update(state="down", role=None, term=None)
    second.update(role="Leader", term=1234, commit_index=123_456_789, faults=[LONG_TEXT])
    third.update(state="paused", role=None)
    fake.status.update(
        leader="n2",
        groups=[fake.names[:1], fake.names[1:]],
        alerts=[{"alert": "NoLeader", "words": LONG_TEXT}] * 3,
        disagreements=[{"words": LONG_TEXT, "for_s": 3}],
        clients={"workload": "register", "clients": 64, "acknowledged_per_s": 1000},
        events=[(number, 1.0, "n1", LONG_TEXT) for number in range(1, 20)],
    )
    fake.violation = CheckResult("linearizability", Verdict.INVALID, LONG_TEXT)
    page.find("#heal").send_keys("\n")  # A click would close the link table.
    changed = [page.find(selector) for selector in ("#alerts", "#violation", "#message")]
    page.until(lambda: all(element.get_property("textContent") for element in changed), "the page shows all changes")

    assert browser.execute_script(BOXES) == before


@pytest.mark.parametrize("size", [5])
def test_link_states_differ_in_shape(fake: FakeCluster, browser: Chrome) -> None:
    stranded = link_label(LinkState(stranded=True))
    fake.status["link_labels"] = {"n1->n2": CUT, "n2->n1": CUT, "n1->n3": CUT, "n4->n1": DELAY, "n1->n5": stranded}
    page = fake.open(browser)

    def shape(source: str, target: str) -> set[str]:
        features = browser.execute_script(LINE_SHAPE, page.find(link(source, target)))
        return {feature for feature, is_present in features.items() if is_present}

    assert shape("n2", "n3") == set()
    assert shape("n1", "n2") == {"broken", "marked"}
    assert shape("n1", "n3") == {"marked"}
    assert shape("n1", "n4") == {"wavy"}
    assert shape("n1", "n5") == {"broken"}


@pytest.mark.parametrize("size", [3])
def test_one_way_link_points_in_the_direction_that_works(fake: FakeCluster, browser: Chrome) -> None:
    fake.status["link_labels"] = {"n1->n2": CUT, "n3->n1": link_label(LinkState(cut=Mode.HOLD)), "n1->n3": DELAY}
    page = fake.open(browser)
    assert browser.execute_script(NODE_AT_ARROW, page.find(link("n1", "n2"))) == "n1"
    assert browser.execute_script(NODE_AT_ARROW, page.find(link("n1", "n3"))) == "n3"
    assert [page.find(f"{link('n1', 'n3')} text").text] == DELAY


@pytest.mark.parametrize("size", [3])
def test_only_the_isolate_buttons_are_unfolded(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    others = [page.find("#partition"), page.find("#matrix")]
    assert visible_texts(page, ".isolate") == ["isolate"] * 3
    assert not any(control.is_displayed() for control in others)
    page.find("#more").send_keys("\n")
    assert all(control.is_displayed() for control in others)


@pytest.mark.parametrize("size", [5])
def test_rejoining_a_node_leaves_another_isolated(fake: FakeCluster, browser: Chrome) -> None:
    fake.isolate("n1", "n2")
    page = fake.open(browser)
    page.find('[aria-label="rejoin n1"]').send_keys("\n")
    page.until(lambda: fake.heals, "the page sends the heal")
    assert {node for pair in fake.heals[0]["links"] for node in pair} == {"n1", "n3", "n4", "n5"}


@pytest.mark.parametrize("size", [3])
def test_timeline_keeps_the_keyboard_focus_when_it_is_redrawn(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    browser.execute_script("window.drawn = document.querySelector('#picture svg.chart'); drawn.focus()")
    page.until(lambda: browser.execute_script("return !drawn.isConnected"), "the timeline is redrawn")
    assert browser.execute_script("return document.activeElement.matches('#picture svg.chart')")
