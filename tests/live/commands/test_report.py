"""The report of a seeded bug in a real browser."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

pytest.importorskip("selenium", reason="No module named selenium; run: pip install -r requirements-dev.txt")

from selenium.webdriver import ActionChains, Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.wait import WebDriverWait

from bench.api import Cluster
from bench.core.case import PlannedRound
from bench.core.timeline import FaultBegan, FaultEnded, RoundEnded
from bench.core.verdict import CheckResult, Verdict, Visibility
from bench.report.page import write
from bench.runs import case_file
from bench.runs.runner import run_case
from bench.scenarios.known_bugs import BUGS
from bench.workloads.key_value.requests import Put
from faults.kinds import ClockJump
from tests.live.browser import SIZE, errors, tab_of
from tests.runs import run_test

DEADLINE_S = 20
CLIPPED_LABELS = """
const plot = document.querySelector(".plot").getBoundingClientRect();
const beyond = (box) => box.width && (box.right > plot.right + 1 || box.left < plot.left - 1);
const words = [...document.querySelectorAll(".words text")];
return words.filter((word) => beyond(word.getBoundingClientRect())).map((word) => word.textContent)
"""
"""A script that returns the clipped labels."""


@pytest.fixture(scope="module")
def tab(chrome: Chrome) -> Iterator[Chrome]:
    """One tab for all tests, because each new one starts a process."""
    with tab_of(chrome) as opened:
        yield opened


@pytest.fixture
def browser(tab: Chrome) -> Chrome:
    errors(tab)  # Those of earlier tests.
    return tab


@pytest.fixture(scope="module")
def stale_read(chrome: Chrome, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The address of the report of a stale read."""
    case = case_file.load(BUGS["local_read"].case_file)
    runs = tmp_path_factory.mktemp("runs")
    run = run_case(case, runs=runs, backend="simulated", name="local_read", visibility=Visibility.BLACK_BOX)
    write(run.stored)
    return run.stored.report.as_uri()


@pytest.fixture
def report(browser: Chrome, stale_read: str) -> Chrome:
    browser.get(stale_read)
    return browser


def find(page: Chrome, selector: str) -> WebElement:
    return page.find_element(By.CSS_SELECTOR, selector)


def in_view(page: Chrome, selector: str) -> bool:
    """Return whether the element's whole top edge is in the viewport."""
    script = """const box = document.querySelector(arguments[0]).getBoundingClientRect();
        return box.left >= 0 && box.right <= innerWidth && box.top >= 0 && box.top < innerHeight"""
    return bool(page.execute_script(script, selector))


def width_of(page: Chrome, selector: str) -> float:
    return float(find(page, selector).rect["width"])


def eventually(page: Chrome, condition: Callable[[], bool]) -> None:
    WebDriverWait(page, DEADLINE_S, poll_frequency=0.05).until(lambda _: condition())


def test_report_opens_with_violation_in_view(report: Chrome) -> None:
    assert in_view(report, "h1 a")
    assert in_view(report, ".chart .pin")
    assert "stale read: n5 returned no value of p3" in find(report, ".chart .words").text
    assert errors(report) == []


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
    assert in_view(browser, "rect.suspect")
    assert width_of(browser, "rect.suspect") > width_of(browser, "svg.chart") / 2
    for part in ("header", ".words"):
        assert "on a wall clock that is off by +30 s" in find(browser, part).text
        assert "+29 s" not in find(browser, part).text
    assert errors(browser) == []


def test_long_recovery_checks_do_not_make_the_page_scroll_sideways(report: Chrome) -> None:
    report.execute_script("arguments[0].append(' and so on'.repeat(50))", find(report, "#recovery-checks td"))
    assert report.execute_script("return document.documentElement.scrollWidth <= innerWidth")


def test_of_two_labels_in_one_place_only_one_is_shown(report: Chrome) -> None:
    report.execute_script("arguments[0].after(arguments[0].cloneNode(true))", find(report, ".words .broken"))
    find(report, "svg.chart").send_keys("0")
    assert find(report, ".words .broken").is_displayed()
    assert not find(report, ".words .broken + .broken").is_displayed()


def test_buttons_and_keys_zoom_and_reset(report: Chrome) -> None:
    bar = ".chart .cut"
    find(report, ".chart-tools button[title^='The whole']").click()
    whole = width_of(report, bar)
    find(report, ".chart-tools button[title='Zoom in']").click()
    assert width_of(report, bar) == pytest.approx(2 * whole, rel=0.01)
    find(report, "svg.chart").send_keys("+")
    assert width_of(report, bar) == pytest.approx(4 * whole, rel=0.01)
    find(report, "svg.chart").send_keys("0")
    assert width_of(report, bar) == pytest.approx(whole, rel=0.01)
    assert errors(report) == []


def test_button_zooms_to_the_violation(report: Chrome) -> None:
    whole = width_of(report, ".chart .cut")
    report.find_element(By.XPATH, "//button[text()='where it broke']").click()
    assert width_of(report, ".chart .cut") > 1.2 * whole
    assert in_view(report, ".chart .pin")


def test_clicking_a_finding_moves_cursor_to_its_time(report: Chrome) -> None:
    link = find(report, "h1 a")
    at_s = float(link.get_attribute("data-at") or "nan")
    link.click()
    readout = find(report, ".chart-tools output").text
    assert float(readout.split()[0]) == pytest.approx(at_s, abs=0.001)
    eventually(report, lambda: in_view(report, ".chart .cursor"))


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
    return browser


def test_a_click_in_the_picture_shows_the_states_and_lines_of_that_moment(long_log: Chrome) -> None:
    assert "n2 lost <b>peer</b> 3" not in listed(long_log)
    click_at(long_log, "rect.pause.injected")
    assert float(find(long_log, "#moment").text.split()[0]) == pytest.approx(1.5, abs=0.05)
    assert "n2 lost <b>peer</b> 3" in listed(long_log)
    states = find(long_log, "#states").text.splitlines()
    assert ["paused" in state for state in states] == [False, False, True]
    assert in_view(long_log, "#lines")
    assert errors(long_log) == []


def test_the_whole_log_can_be_searched_and_filtered_by_node(long_log: Chrome) -> None:
    find(long_log, "#filter [type=search]").send_keys("lost")
    assert listed(long_log) == ["n2 lost <b>peer</b> 3", "n3 Lost peer 2"]
    find(long_log, "#filter [value=n2]").click()
    assert listed(long_log) == ["n3 Lost peer 2"]


def test_labels_are_not_clipped_at_any_width(report: Chrome) -> None:
    for width in (1280, 800):
        report.set_window_size(width, 900)
        eventually(report, lambda: width_of(report, "svg.chart") < report.execute_script("return innerWidth"))
        assert report.execute_script(CLIPPED_LABELS) == []
    report.set_window_size(*SIZE)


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
