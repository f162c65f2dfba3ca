"""The report in a real browser: its layout on recorded runs, and its controls."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest

pytest.importorskip("selenium", reason="No module named selenium; run: pip install -r requirements-dev.txt")

from selenium.webdriver import ActionChains, Chrome, Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement

from bench.api import Cluster
from bench.core.case import PlannedRound
from bench.core.timeline import FaultBegan, FaultEnded, RoundEnded, ScenarioEnded
from bench.core.verdict import CheckResult, Verdict
from bench.report.export.assembly import export
from bench.report.page import write
from bench.runs.store import StoredRun
from bench.scenarios import test_basics
from bench.workloads.key_value.requests import Put
from faults.kinds import ClockJump, Cut, Delay
from tests import recorded_runs
from tests.live.browser import errors, tab_of
from tests.round_cases import FAILING
from tests.runs import run_test
from tests.unit.bench.records import active
from tests.unit.bench.searches import bench, simulate_clusters

SCREEN = (1366, 768)
UNREADABLE_LABELS = """
const frame = document.querySelector(".picture:not([hidden]) svg.chart");
const labels = [...frame.querySelectorAll("text"), ...document.querySelectorAll("#topology text")]
  .map((label) => ({ label, box: label.getBoundingClientRect() })).filter(({ box }) => box.width);
const overlap = (a, b) => a.left + 1 < b.right && b.left + 1 < a.right && a.top + 2 < b.bottom && b.top + 2 < a.bottom;
const { left, right } = frame.getBoundingClientRect();
const isClipped = ({ label, box }) => frame.contains(label) && (box.left < left - 1 || box.right > right + 1);
return labels.filter((one) => isClipped(one) || labels.some((other) => one !== other && overlap(one.box, other.box)))
  .map(({ label }) => label.textContent);
"""
"""A script that returns the labels that are clipped or overlap another."""
Recorder = Callable[[Path], StoredRun]
Opener = Callable[[Recorder], Chrome]


@pytest.fixture(scope="module")
def tab(chrome: Chrome) -> Iterator[Chrome]:
    """One tab for all tests, because each new one starts a process."""
    with tab_of(chrome) as opened:
        yield opened


@pytest.fixture
def browser(tab: Chrome) -> Chrome:
    errors(tab)  # Those of earlier tests.
    resize(tab, *SCREEN)
    return tab


@pytest.fixture(scope="module")
def address_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[Recorder], str]:
    return cache(lambda record: write(record(tmp_path_factory.mktemp("runs"))).run.report.as_uri())


@pytest.fixture
def open_report(browser: Chrome, address_of: Callable[[Recorder], str]) -> Opener:
    def load(record: Recorder) -> Chrome:
        browser.get(address_of(record))
        return browser

    return load


@pytest.fixture
def report(open_report: Opener) -> Chrome:
    return open_report(recorded_runs.stale_read)


def resize(page: Chrome, width: int, height: int) -> None:
    metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
    page.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)


def scrolls(page: Chrome, selector: str) -> bool:
    script = """const part = document.querySelector(arguments[0]);
        return part.scrollHeight > part.clientHeight + 1 || part.scrollWidth > part.clientWidth + 1"""
    return bool(page.execute_script(script, selector))


def scrolls_sideways(page: Chrome, selector: str) -> bool:
    script = "const part = document.querySelector(arguments[0]); return part.scrollWidth > part.clientWidth"
    return bool(page.execute_script(script, selector))


def find(page: Chrome, selector: str) -> WebElement:
    return page.find_element(By.CSS_SELECTOR, selector)


def in_view(page: Chrome, selector: str) -> bool:
    """Return whether the whole element is in the viewport."""
    script = """const box = document.querySelector(arguments[0]).getBoundingClientRect();
        return box.left >= 0 && box.right <= innerWidth
            && box.top >= 0 && box.bottom <= innerHeight + 1 && box.height"""
    return bool(page.execute_script(script, selector))


def width_of(page: Chrome, selector: str) -> float:
    return float(find(page, selector).rect["width"])


@pytest.mark.parametrize(
    ("record", "headline", "fault"),
    [
        (recorded_runs.stale_read, "stale read: n5", "n5 paused"),
        (recorded_runs.lost_write, "lost write: cart", "n2 without power"),
        (recorded_runs.outage, "no leader", "n2, n3 → n1"),
        (recorded_runs.crash, "n3 exited", "n3 out of disk space"),
        (recorded_runs.application, "alice overwrote", "alice paused"),
        (recorded_runs.nine_nodes, "two leaders", "n6, n7, n8, n9 ↔ n1, n2, n3, n4, n5"),
    ],
)
def test_the_first_screen_has_the_violation_its_fault_and_its_moment(
    open_report: Opener, record: Recorder, headline: str, fault: str
) -> None:
    page = open_report(record)
    assert headline in find(page, "header").text
    assert fault in find(page, ".chip").text
    assert [part for part in ("html", "h1", ".chart-lanes") if scrolls(page, part)] == []
    assert [part for part in (".pin", ".broken", "#topology", "#states", "#evidence") if not in_view(page, part)] == []
    assert page.execute_script(UNREADABLE_LABELS) == []
    find(page, "svg.chart").send_keys("0")
    assert page.execute_script(UNREADABLE_LABELS) == []
    assert errors(page) == []


def test_violations_are_shown_one_at_a_time_and_the_earliest_first(open_report: Opener) -> None:
    page = open_report(recorded_runs.lost_write)
    assert "n5 exited" not in find(page, "header").text
    assert in_view(page, ".contradiction")
    find(page, "#violations :checked").send_keys(Keys.RIGHT)
    assert "n5 exited" in find(page, "header").text
    assert find(page, "header").text.startswith("CRASH")
    assert not in_view(page, ".contradiction")
    assert find(page, "#moment").text == "118.000 s"


def test_folded_lanes_and_panes_open_without_scrolling_the_page(open_report: Opener) -> None:
    page = open_report(recorded_runs.lost_write)
    for fold in ("clients", "latency", "traffic"):
        assert not find(page, f"[data-fold={fold}]").is_displayed()
        find(page, f"[value={fold}]").send_keys(Keys.SPACE)
        assert in_view(page, f"[data-fold={fold}] .title")
    for pane in ("events", "logs", "checks", "reproduce"):
        find(page, "#panes :checked").send_keys(Keys.RIGHT)
        assert in_view(page, f"#{pane}")
        assert not scrolls(page, "html")


def test_an_export_does_not_say_when_a_node_last_logged(browser: Chrome, tmp_path: Path) -> None:
    run = write(recorded_runs.outage(tmp_path / "runs")).run
    export(run, tmp_path / "sent")
    for report, says_it in (run.report, True), (tmp_path / "sent" / run.report.name, False):
        browser.get(report.as_uri())
        assert "Leader" in find(browser, "#states").text.title()
        assert ("logged" in find(browser, "#states").text) == says_it


def test_the_selected_moment_shows_which_links_were_cut(open_report: Opener) -> None:
    page = open_report(recorded_runs.nine_nodes)
    assert len(page.find_elements(By.CSS_SELECTOR, "[data-from] .severed")) == 4 * 5
    find(page, "#later").send_keys(Keys.ENTER)
    assert find(page, "#moment").text == "36.000 s"
    assert page.find_elements(By.CSS_SELECTOR, "[data-from] .severed") == []


ARROW_TARGETS = """
const distance = (tip, node) => {
  const box = node.getBoundingClientRect();
  return Math.hypot(tip.x - box.x - box.width / 2, tip.y - box.y - box.height / 2);
};
return [...document.querySelectorAll("[data-from] .one-way .shaft")].map((shaft) => {
  const tip = shaft.getPointAtLength(shaft.getTotalLength()).matrixTransform(shaft.getScreenCTM());
  const nodes = [...document.querySelectorAll("[data-node]")];
  return nodes.sort((one, other) => distance(tip, one) - distance(tip, other))[0].dataset.node;
});
"""
"""A script that returns the node at which each one-way cut's arrow points."""


@pytest.mark.parametrize(("source", "target"), [("n1", "n2"), ("n2", "n1")])
def test_the_arrow_of_a_one_way_cut_agrees_with_its_label(
    browser: Chrome, tmp_path: Path, source: str, target: str
) -> None:
    timeline = [
        *active(Cut(sources=(source,), targets=(target,), both_ways=False), 1, 5),
        *active(Delay(sources=(target,), targets=(source,), latency_ms=80, both_ways=False), 2, 5),
        ScenarioEnded(6),
    ]
    run = recorded_runs.store_run(tmp_path, 3, timeline, (), (), CheckResult("mine", Verdict.INVALID, "wrong", 4))
    browser.get(write(run).run.report.as_uri())
    assert f"cut (blackhole): {source} → {target}" in find(browser, "header").text
    assert browser.execute_script(ARROW_TARGETS) == [target]
    assert "back: 80ms" in find(browser, "#topology").text


def test_the_links_of_a_crashed_node_fade(open_report: Opener) -> None:
    links = open_report(recorded_runs.crash).find_elements(By.CSS_SELECTOR, "[data-from] .up")
    assert [link.value_of_css_property("opacity") for link in links] == ["1", "0.2", "0.2"]


def test_report_of_forty_rounds_opens_on_the_one_that_failed(browser: Chrome, tmp_path: Path) -> None:
    def forty_rounds(cluster: Cluster) -> None:
        cluster.backend.pass_time(40)
        for at_s in range(40):
            cluster.timeline.record(FaultBegan(at_s + 0.1, at_s, ClockJump("n2", offset_s=at_s + 1), ("n2",)))
            cluster.timeline.record(FaultEnded(at_s + 0.101, at_s, ("n2",)))
            cluster.timeline.record(RoundEnded(at_s + 1, at_s, PlannedRound("jump")))

    result = CheckResult("fresh", Verdict.INVALID, "stale read", 29.8)
    run = run_test(forty_rounds, tmp_path, backend="simulated", checks=(lambda _: result,))
    write(run.stored)
    browser.get(run.stored.report.as_uri())
    assert "in round 30 of 40, jump" in find(browser, "header").text
    assert width_of(browser, "rect.suspect") > width_of(browser, "svg.chart") / 2
    for part in ("header", ".words"):
        assert "on a wall clock that is off by +30 s" in find(browser, part).text
        assert "+29 s" not in find(browser, part).text
    assert errors(browser) == []


def test_buttons_and_keys_zoom_and_reset(report: Chrome) -> None:
    bar = ".time .fault"
    find(report, ".chart-tools button[title^='The whole']").click()
    whole = width_of(report, bar)
    find(report, ".chart-tools button[title='Zoom in']").click()
    assert width_of(report, bar) == pytest.approx(2 * whole, rel=0.01)
    find(report, "svg.chart").send_keys("+")
    assert width_of(report, bar) == pytest.approx(4 * whole, rel=0.01)
    find(report, "svg.chart").send_keys("0")
    assert width_of(report, bar) == pytest.approx(whole, rel=0.01)
    assert errors(report) == []


@pytest.mark.parametrize("record", [recorded_runs.stale_read, recorded_runs.lost_write, recorded_runs.outage])
@pytest.mark.parametrize("first_key", ["", "0"])
def test_zooming_in_keeps_the_violation_in_its_place(open_report: Opener, record: Recorder, first_key: str) -> None:
    page = open_report(record)
    find(page, "svg.chart").send_keys(first_key)
    before = find(page, ".pin").rect["x"]
    find(page, "svg.chart").send_keys("+++")
    find(page, "[title='Zoom in']").click()
    assert find(page, ".pin").rect["x"] == pytest.approx(before, abs=2)


def test_zooming_in_keeps_a_selected_moment_in_its_place(report: Chrome) -> None:
    click_at(report, ".time .fault")
    before = find(report, ".chosen").rect["x"]
    assert abs(before - find(report, ".pin").rect["x"]) > 50
    find(report, "svg.chart").send_keys("+++")
    assert find(report, ".chosen").rect["x"] == pytest.approx(before, abs=2)


def test_zooming_in_far_from_the_violation_keeps_the_middle(open_report: Opener) -> None:
    page = open_report(recorded_runs.lost_write)
    find(page, "svg.chart").send_keys(Keys.HOME, "++", Keys.ENTER)
    middle = find(page, "#moment").text
    page.refresh()
    find(page, "svg.chart").send_keys(Keys.HOME, Keys.ENTER)
    assert find(page, "#moment").text == middle


def test_a_button_and_a_link_lead_back_to_the_violation(report: Chrome) -> None:
    for control in ("[title='Zoom to the violation']", ".facts a"):
        find(report, "svg.chart").send_keys("0+++", Keys.HOME, Keys.ENTER)
        assert not in_view(report, ".broken")
        find(report, control).click()
        assert in_view(report, ".broken")
    assert find(report, "#offset").text == "the violation"


def click_at(page: Chrome, selector: str) -> None:
    ActionChains(page, duration=0).move_to_element(find(page, selector)).click().perform()


def listed(page: Chrome) -> list[str]:
    """Return the lines in the log panel, without their times."""
    return [" ".join(line.split()[1:]) for line in find(page, "#lines").text.splitlines()]


@pytest.fixture
def long_log(browser: Chrome, tmp_path: Path) -> Chrome:
    """Open the report of a run in which n1 logs 3,000 lines, and n2 and n3 one each while n3 is paused."""

    def pause(cluster: Cluster) -> None:
        cluster.backend.pass_time(1)
        cluster.pause("n3")
        cluster.backend.pass_time(2)
        cluster.resume("n3")
        cluster.backend.pass_time(3)

    run = run_test(pause, tmp_path, backend="simulated")
    lines = [(number / 1000, "n1", f"tick {number}") for number in range(3000)]
    lines += [(1.5005, "n2", "lost <b>peer</b> 3"), (1.5006, "n3", "Lost peer 2")]
    text = "".join(f"{node} {at_s:9.4f} INFO    log: {line}\n" for at_s, node, line in sorted(lines))
    (run.folder / "cluster.log").write_text(text)
    write(run.stored)
    browser.get(run.stored.report.as_uri())
    find(browser, "[value=logs]").click()
    return browser


def test_a_click_in_the_picture_shows_the_states_and_lines_of_that_moment(long_log: Chrome) -> None:
    assert "n2 lost <b>peer</b> 3" not in listed(long_log)
    click_at(long_log, ".time .fault")
    assert float(find(long_log, "#moment").text.split()[0]) == pytest.approx(1.5, abs=0.05)
    assert "n2 lost <b>peer</b> 3" in listed(long_log)
    _, *nodes = long_log.find_elements(By.CSS_SELECTOR, "#states tr")
    assert ["paused" in node.text for node in nodes] == [False, False, True]
    assert in_view(long_log, "#lines")
    assert errors(long_log) == []


def test_the_whole_log_can_be_searched_and_filtered_by_node(long_log: Chrome) -> None:
    find(long_log, "#filter [type=search]").send_keys("lost")
    assert listed(long_log) == ["n2 lost <b>peer</b> 3", "n3 Lost peer 2"]
    find(long_log, "#filter [value=n2]").click()
    assert listed(long_log) == ["n3 Lost peer 2"]


def press(page: Chrome, *keys: str) -> str:
    """Press the keys, and return the text of the element that then has the focus, without its padding."""
    ActionChains(page, duration=0).send_keys(*keys).perform()
    return " ".join(page.switch_to.active_element.text.split())


def test_the_keyboard_chooses_a_log_line(long_log: Chrome) -> None:
    find(long_log, "#filter [type=search]").send_keys("lost")
    find(long_log, "#filter label:last-of-type input").send_keys(Keys.TAB)
    assert press(long_log, Keys.UP, Keys.UP) == "1.5005 n2 lost <b>peer</b> 3"
    assert press(long_log, Keys.DOWN, Keys.ENTER) == "1.5006 n3 Lost peer 2"
    assert find(long_log, "#moment").text == "1.501 s"
    assert "paused" in find(long_log, "#states").text
    press(long_log, Keys.UP, Keys.TAB)
    assert long_log.find_elements(By.CSS_SELECTOR, "#lines :focus") == []
    assert errors(long_log) == []


def test_the_focus_moves_to_the_next_of_the_earlier_and_later_lines(long_log: Chrome) -> None:
    find(long_log, "#filter [type=search]").send_keys("tick")
    find(long_log, "#lines button").send_keys(Keys.ENTER)
    assert press(long_log) == "2.7990 n1 tick 2799"
    assert in_view(long_log, "#lines :focus")
    assert press(long_log, Keys.HOME, Keys.PAGE_DOWN, Keys.SPACE) == "0.0100 n1 tick 10"
    assert press(long_log, Keys.TAB) == "2,790 later lines"
    assert press(long_log, Keys.ENTER) == "0.2100 n1 tick 210"
    assert press(long_log, Keys.END, Keys.DOWN) == "2.9990 n1 tick 2999"
    assert errors(long_log) == []


def passed_test(runs: Path) -> StoredRun:
    """Store a run with all recovery checks."""
    return run_test(test_basics.test_three_nodes, runs, backend="simulated").stored


def narrowest(page: Chrome, selector: str) -> float:
    script = """const cells = [...document.querySelectorAll(arguments[0])].filter((cell) => cell.textContent);
        return cells.map((cell) => cell.offsetWidth)"""
    return float(min(page.execute_script(script, selector)))


@pytest.mark.parametrize("width", [420, 700, 901, 1280])
def test_the_reasons_of_the_checks_have_room(browser: Chrome, open_report: Opener, width: int) -> None:
    resize(browser, width, 900)
    find(open_report(passed_test), "[value=checks]").click()
    assert find(browser, "#recovery-checks").is_displayed()
    assert narrowest(browser, "#checks .long") > 300
    assert not scrolls_sideways(browser, "html")
    assert not scrolls_sideways(browser, "#checks")


def test_the_summary_of_a_search_fits_a_narrow_window(
    browser: Chrome, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    simulate_clusters(monkeypatch)
    bench(tmp_path, f"explore --nodes 3 --seeds 1 --for 1ms --no-shrink --rounds {FAILING}")
    browser.get(next(tmp_path.rglob("summary-*.html")).as_uri())
    for width in (320, 420, 700, 901, 1101, 1280):
        resize(browser, width, 900)
        assert not scrolls_sideways(browser, "html")
        assert narrowest(browser, "td.long") > 200


@pytest.mark.parametrize("size", [(1920, 1080), (600, 900)])
def test_labels_are_readable_in_other_windows(browser: Chrome, open_report: Opener, size: tuple[int, int]) -> None:
    resize(browser, *size)
    open_report(recorded_runs.lost_write)
    assert browser.execute_script(UNREADABLE_LABELS) == []
    assert not scrolls_sideways(browser, "html")


def test_client_values_are_never_executed(browser: Chrome, tmp_path: Path) -> None:
    key, value = "<script>document.title='run'", "</script><img src=x onerror=document.title='run'>"

    def hostile(cluster: Cluster) -> None:
        op = cluster.client(cluster.wait_for_leader()).call(Put(key, value))
        raise AssertionError(f"{op.request}")

    run = run_test(hostile, tmp_path, backend="simulated")
    write(run.stored)
    browser.get(run.stored.report.as_uri())
    assert key in find(browser, "header").text
    assert browser.title == "konsul, hostile: FAILED"
    assert errors(browser) == []
