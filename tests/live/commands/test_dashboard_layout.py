"""The dashboard's layout and labels in a real browser. The tests supply the cluster's status, so no node runs."""

from __future__ import annotations

import functools
import itertools
import re
import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from flask import Blueprint, jsonify

from bench.backends.live.waiting import wait_until
from bench.backends.simulated.backend import SimulatedCluster
from bench.control.api import ControlServer, control_app
from bench.control.commands import CommandHandler
from bench.control.dashboard.recent import RecentActivity
from bench.core.timeline import HELD
from bench.core.verdict import CheckResult, Verdict
from bench.report.link_matrix import link_label
from faults.links import LinkState, Mode
from tests.live.browser import errors
from tests.live.commands.live_page import Page, link
from tests.plans import plan

if TYPE_CHECKING:
    from selenium.webdriver import Chrome
    from selenium.webdriver.remote.webelement import WebElement

pytestmark = pytest.mark.long

LAPTOP = (1366, 768)
PHONE = (420, 800)
SMALL_PHONE = (360, 740)
TABLET = (900, 800)
NARROW = (560, 700)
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
IS_CUT_OFF = "const [e] = arguments; return e.scrollWidth > e.clientWidth || e.scrollHeight > e.clientHeight"
COLUMN_HEIGHTS = """
return [...document.querySelectorAll("#picture .column")].map((column) => column.getBoundingClientRect().height);
"""
LAYOUT_RULES_IN_DRAWINGS = """
const sheet = [...document.styleSheets].find(({ href }) => href.endsWith("dashboard.css"));
const rules = [...sheet.cssRules].flatMap((rule) => (rule.media ? [...rule.cssRules] : rule));
const selectors = rules.map((rule) => rule.selectorText);
const shapes = [...document.querySelectorAll("#picture svg *, #map svg *")];
return selectors.filter((selector) => !/^(\\*|#map)/.test(selector) && shapes.some((shape) => shape.matches(selector)));
"""
RECORD_COMMANDS = """
const original = fetch;
window.posted = [];
window.fetch = (path, options) => (options.method === "POST" && posted.push(path), original(path, options));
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
    """A control API that serves `status` and `violation`, and has only a few commands, which change nothing."""

    def __init__(self, size: int) -> None:
        self.names = list(plan(size).nodes)
        healthy = {"state": "running", "faults": [], "term": 2, "commit_index": 4, "applied_index": 4}
        healthy |= {"member": "voter", "why_no_member": None, "is_held": False}
        rows = [{**healthy, "node": name, "role": "Leader" if name == "n1" else "Follower"} for name in self.names]
        self.status: dict[str, Any] = {
            "nodes": rows,
            "applications": [],
            "leader": "n1",
            "reports_leader": True,
            "has_one_leader": True,
            "disagreements": [],
            "waiting": [],
            "workloads": ["mixed", "keys"],
            "why_no_workloads": None,
            "link_labels": {},
            "groups": [],
            "prometheus": "http://127.0.0.1",
            "alerts": [],
            "clients": {"workload": None, "clients": 0, "acknowledged_per_s": 0},
            "events": [],
            "folder": "runs/1",
        }
        self.violation: CheckResult | None = None
        self.may_fail = threading.Event()
        picture = timeline(size)
        routes = Blueprint("cluster", __name__)
        routes.add_url_rule("/poll", "poll", lambda: self.status)
        routes.add_url_rule("/picture", "picture", lambda: picture)
        routes.add_url_rule("/violation", "violation", lambda: jsonify(msgspec.to_builtins(self.violation)))
        commands: dict[str, CommandHandler] = {
            "heal": (dict, lambda _: {"warnings": [LONG_TEXT]}),
            "put": (dict, self.put),
            "inject": (dict, self.inject),
            "get": (dict, lambda _: {"node": "n2", "value": "7", "warnings": []}),
        }
        self.server = ControlServer(control_app("token", commands, routes))

    def put(self, _: object) -> dict[str, Any]:
        self.may_fail.wait(30)
        raise ValueError("n1 did not respond")

    def inject(self, _: object) -> dict[str, Any]:
        self.may_fail.wait(30)
        raise ValueError("n1 is down")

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
    cluster.may_fail.set()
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
    fake.status["link_labels"] |= {
        "n2->n4": CUT + DELAY,
        "n4->n2": DELAY,
        "n2->n5": CUT + DELAY,
        "n3->n4": CUT + stranded,
    }
    page = fake.open(browser)

    def shape(source: str, target: str) -> set[str]:
        features = browser.execute_script(LINE_SHAPE, page.find(link(source, target)))
        return {feature for feature, is_present in features.items() if is_present}

    assert shape("n2", "n3") == set()
    assert shape("n1", "n2") == {"broken", "marked"}
    assert shape("n1", "n3") == {"marked"}
    assert shape("n1", "n4") == {"wavy"}
    assert shape("n1", "n5") == {"broken"}
    assert shape("n2", "n4") == shape("n2", "n5") == {"marked", "wavy"}
    assert shape("n3", "n4") == {"marked", "broken"}


@pytest.mark.parametrize("size", [3])
def test_one_way_link_points_in_the_direction_that_is_cut(fake: FakeCluster, browser: Chrome) -> None:
    fake.status["link_labels"] = {"n1->n2": CUT, "n3->n1": link_label(LinkState(cut=Mode.HOLD)), "n1->n3": DELAY}
    page = fake.open(browser)
    assert browser.execute_script(NODE_AT_ARROW, page.find(link("n1", "n2"))) == "n2"
    assert browser.execute_script(NODE_AT_ARROW, page.find(link("n1", "n3"))) == "n1"
    assert page.find(f"{link('n1', 'n3')} text").text == f"hold (back: {DELAY[0]})"


@pytest.mark.parametrize("size", [3])
def test_only_the_isolate_buttons_are_unfolded(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    others = [page.find("#partition"), page.find("#matrix")]
    assert visible_texts(page, ".isolate") == ["isolate"] * 3
    assert not any(control.is_displayed() for control in others)
    page.find("#more").send_keys("\n")
    assert all(control.is_displayed() for control in others)


@pytest.mark.parametrize(("size", "screen"), [(5, NARROW), (5, PHONE)])
def test_a_narrow_screen_shows_terms_and_disagreements(
    fake: FakeCluster, browser: Chrome, screen: tuple[int, int]
) -> None:
    words = "n2, n3, n4 and n5 name n2 as the leader, but n1 names n1"
    fake.status["disagreements"] = [{"words": words, "for_s": 3}]
    page = fake.open(browser, screen)
    assert visible_texts(page, "#views li") == [f"For 3 s, {words}"]
    assert page.find('#nodes [data-node="n1"] td:nth-of-type(2)').text == "2"
    assert browser.execute_script("return document.documentElement.scrollWidth") <= screen[0]


@pytest.mark.parametrize(("size", "screen"), [(3, LAPTOP), (3, (630, 700)), (3, SMALL_PHONE)])
def test_a_held_node_has_its_whole_label_and_cannot_be_resumed(
    fake: FakeCluster, browser: Chrome, screen: tuple[int, int]
) -> None:
    _, held, paused = fake.status["nodes"]
    held.update(state="paused", role=None, is_held=True, faults=[HELD])
    paused.update(state="paused", role=None)
    page = fake.open(browser, screen)
    label = page.find('#nodes [data-node="n2"] .state')
    assert label.text == HELD
    assert not browser.execute_script(IS_CUT_OFF, label)
    assert not page.find('[aria-label="pause n2"]').is_enabled()
    assert page.find('[aria-label="resume n3"]').is_enabled()


@pytest.mark.parametrize("size", [7])
def test_nodes_without_a_vote_and_waiting_faults_are_named(fake: FakeCluster, browser: Chrome) -> None:
    _, _, learner, spare, removed, evicted, stopped = fake.status["nodes"]
    learner.update(member="learner")
    spare.update(member=None, why_no_member="spare")
    removed.update(member=None, why_no_member="removed")
    evicted.update(member=None)
    stopped.update(member=None, why_no_member="spare", state="down", role=None)
    fake.status["waiting"] = ["n1 is killed when it logs 'x'"]
    page = fake.open(browser)
    labels = ["Leader", "Follower", "learner", "spare", "removed", "not a member", "down, spare"]
    assert visible_texts(page, "#nodes .state") == labels
    assert len(browser.find_elements("css selector", "#map .follower")) == 1
    assert page.find("#waiting").text == "waiting: n1 is killed when it logs 'x'"


@pytest.mark.parametrize("size", [3])
def test_the_error_of_dead_clients_replaces_the_good_news(fake: FakeCluster, browser: Chrome) -> None:
    fake.status["clients"].update(workload="keys", clients=3)
    page = fake.open(browser)
    page.until(lambda: "No violation" in page.find("#problems").text, "the run is checked")
    fake.status["clients"].update(has_died=True, error="a client has died: KeyError")
    page.until(lambda: page.find("#problems").text == "a client has died: KeyError", "the page shows only the error")
    assert "running" not in page.find("#rate").text


@pytest.mark.parametrize("size", [3])
@pytest.mark.parametrize("workloads", [["keys", "register"], []])
def test_the_menu_has_the_workloads_of_the_system(fake: FakeCluster, browser: Chrome, workloads: list[str]) -> None:
    why = "" if workloads else "the test chooses its workload"
    fake.status.update(workloads=workloads, why_no_workloads=why or None)
    page = fake.open(browser)
    assert page.find("#workload select").text.split() == workloads
    assert page.find("#workload button").is_enabled() == bool(workloads)
    assert page.find("#no-workloads").text == why


@pytest.mark.parametrize("size", [3])
def test_a_late_error_does_not_replace_a_newer_response(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    page.find("#request [value=put]").click()
    page.find("#request [value=get]").click()
    page.until(lambda: page.find("#request output").text == "n2 returned 7", "the read returns")
    fake.may_fail.set()
    page.until(lambda: errors(browser), "the write fails")
    fake.status["leader"] = None
    page.until(lambda: browser.title.startswith("no node leads"), "the page has handled later responses")
    assert page.find("#request output").text == "n2 returned 7"


@pytest.mark.parametrize("size", [3])
def test_the_page_recovers_from_being_offline(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    page.emulate_offline(is_offline=True)
    page.until(lambda: re.match(r"no answer for [3-9] s", browser.title), "the page counts the silence")
    page.emulate_offline(is_offline=False)
    page.until(lambda: browser.title.startswith("n1 leads"), "the page is live again")
    assert page.find("#message").text == ""
    assert all("net::ERR_" in error for error in errors(browser))


@pytest.mark.parametrize("size", [3])
def test_pasting_the_full_url_logs_in(fake: FakeCluster, browser: Chrome) -> None:
    browser.get(f"{fake.server.url}/")
    wait_until(lambda: "status --open" in browser.page_source, "the page shows the hint")
    fake.open(browser)
    assert all("401" in error for error in errors(browser))


@pytest.mark.parametrize("size", [3])
def test_timeline_keeps_the_keyboard_focus_when_it_is_redrawn(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    browser.execute_script("window.drawn = document.querySelector('#picture svg.chart'); drawn.focus()")
    page.until(lambda: browser.execute_script("return !drawn.isConnected"), "the timeline is redrawn")
    assert browser.execute_script("return document.activeElement.matches('#picture svg.chart')")


@pytest.mark.parametrize(("size", "screen"), [(3, LAPTOP), (3, PHONE)])
def test_the_page_names_the_current_test(fake: FakeCluster, browser: Chrome, screen: tuple[int, int]) -> None:
    file = "tests/" + "a_long_folder/" * 10 + "test_it.py"
    fake.status["test"] = f"{file}::test_first"
    page = fake.open(browser, screen)
    before = browser.execute_script(BOXES)
    fake.status["test"] = f"{file}::test_second[a::b]"
    page.until(lambda: visible_texts(page, "#test b") == ["test_second[a::b]"], "the page shows the next test")
    assert not browser.execute_script(IS_CUT_OFF, page.find("#test b"))
    assert browser.execute_script(BOXES) == before


@pytest.mark.parametrize("size", [3])
def test_the_layout_does_not_style_the_drawings(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser, TABLET)
    page.find("#picture [value=latency]").click()
    heights = browser.execute_script(COLUMN_HEIGHTS)
    assert heights
    assert all(heights)
    assert browser.execute_script(LAYOUT_RULES_IN_DRAWINGS) == []


@pytest.mark.parametrize("size", [3])
def test_a_small_phone_shows_whole_roles_and_indexes(fake: FakeCluster, browser: Chrome) -> None:
    _, second, third = fake.status["nodes"]
    second.update(role="PreCandidate", commit_index=123_457, applied_index=123_456)
    third.update(role=None, is_restarting=True)
    page = fake.open(browser, SMALL_PHONE)
    assert visible_texts(page, "#nodes .state") == ["Leader", "PreCandidate", "no response, restarting"]
    assert page.find("#nodes .state").size == page.find('[data-node="n2"] .state').size, "a role has two lines"
    assert page.find('#nodes [data-node="n2"] td:nth-of-type(4)').text == "123456"
    cells = browser.find_elements("css selector", "#nodes :is(.state, th, td:not(:has(.state)))")
    assert [cell.text for cell in cells if browser.execute_script(IS_CUT_OFF, cell)] == []
    assert browser.execute_script("return document.documentElement.scrollWidth") <= SMALL_PHONE[0]


@pytest.mark.parametrize("size", [7])
def test_slow_commands_do_not_block_the_status(fake: FakeCluster, browser: Chrome) -> None:
    page = fake.open(browser)
    browser.execute_script(RECORD_COMMANDS)
    for _ in range(7):
        page.find("#request [value=put]").send_keys("\n")
    assert page.find("#request output").text == "not sent: only 3 requests can wait for a response at once"
    for name in fake.names:
        page.find(f'[aria-label="kill {name}"]').click()
    assert browser.execute_script("return posted") == ["/put"] * 3 + ["/inject"]
    fake.status["leader"] = None
    page.until(lambda: browser.title.startswith("no node leads"), "the page still gets the status")

    fake.may_fail.set()
    page.settle()
    assert browser.execute_script("return posted") == ["/put"] * 3 + ["/inject"] * 7
    page.until(lambda: page.find("#request output").text == "n1 did not respond", "the last write fails")
    page.find("#request [value=get]").click()
    page.until(lambda: page.find("#request output").text == "n2 returned 7", "requests are sent again")
    assert all("400" in error for error in errors(browser))


@pytest.mark.parametrize("size", [3])
def test_an_error_about_a_node_lasts_until_that_node_changes(fake: FakeCluster, browser: Chrome) -> None:
    first, second, _ = fake.status["nodes"]
    fake.may_fail.set()
    page = fake.open(browser)
    page.find('[aria-label="kill n1"]').click()
    page.settle()
    second.update(state="paused")
    page.until(lambda: browser.find_elements("css selector", '[aria-label="resume n2"]'), "another node changes")
    assert page.find("#message").text == "n1 is down"
    first.update(pid=1234)
    page.until(lambda: page.find("#message").text == "", "the error is gone")
    assert all("400" in error for error in errors(browser))


@pytest.mark.parametrize("size", [3])
def test_a_held_enter_is_one_click(fake: FakeCluster, browser: Chrome) -> None:
    def press_enter(*, is_repeat: bool) -> None:
        key = {"type": "keyDown", "key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13, "autoRepeat": is_repeat}
        browser.execute_cdp_cmd("Input.dispatchKeyEvent", key)
        page.settle()

    fake.may_fail.set()
    page = fake.open(browser)
    browser.execute_script(RECORD_COMMANDS)
    for control in ('[aria-label="pause n1"]', "#request [name=key]"):
        browser.execute_script("arguments[0].focus()", page.find(control))
        for is_repeat in (False, True, True, False):
            press_enter(is_repeat=is_repeat)
    assert browser.execute_script("return posted") == ["/inject"] * 2 + ["/put"] * 2
    page.until(lambda: page.find("#request output").text == "n1 did not respond", "the last write fails")
    assert all("400" in error for error in errors(browser))


@pytest.mark.parametrize("size", [3])
def test_tab_stays_in_the_open_box_of_faults(fake: FakeCluster, browser: Chrome) -> None:
    from selenium.webdriver import Keys

    def focused_after(*keys: str) -> WebElement:
        browser.switch_to.active_element.send_keys(*keys)
        return browser.switch_to.active_element

    page = fake.open(browser, PHONE)
    page.find("#more").send_keys("\n")
    controls = browser.find_elements("css selector", "#link-faults :is(button, input, select)")
    assert [focused_after(Keys.TAB) for _ in range(len(controls) + 1)] == [*controls, controls[0]]
    assert focused_after(Keys.SHIFT, Keys.TAB) == controls[-1]
    assert focused_after(Keys.ESCAPE) == page.find("#more")
    assert focused_after(Keys.TAB) == page.find("#request [name=key]")
