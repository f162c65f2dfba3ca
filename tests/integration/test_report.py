"""The report of a museum bug in a real browser: all of it is seen first, and one can look closer."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from selenium.webdriver import Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.wait import WebDriverWait

from bench.core.operations import Put
from bench.core.verdict import Visibility
from bench.corpus import BUGS
from bench.runs import case_file
from bench.runs.runner import run_case, run_scenario
from bench.scenarios import SCENARIOS, Cluster
from tests.integration.browser import errors

DEADLINE_S = 20
BEYOND_THE_PLOT = """
const plot = document.querySelector(".plot").getBoundingClientRect();
const beyond = (box) => box.width && (box.right > plot.right + 1 || box.left < plot.left - 1);
const words = [...document.querySelectorAll(".words text")];
return words.filter((word) => beyond(word.getBoundingClientRect())).map((word) => word.textContent)
"""
"""The words of which one does not see all."""


@pytest.fixture
def report(browser: Chrome, tmp_path: Path) -> Chrome:
    """Of a read that does not see what was acknowledged before it."""
    case = case_file.load(BUGS["local_read"].case_file)
    done = run_case(case, runs=tmp_path, world="simulated", name="local_read", visibility=Visibility.BLACK_BOX)
    browser.get((done.folder / "report.html").as_uri())
    return browser


def one(page: Chrome, selector: str) -> WebElement:
    return page.find_element(By.CSS_SELECTOR, selector)


def in_view(page: Chrome, selector: str) -> bool:
    """Whether all of its width, and its upper end, can be seen."""
    script = """const box = document.querySelector(arguments[0]).getBoundingClientRect();
        return box.left >= 0 && box.right <= innerWidth && box.top >= 0 && box.top < innerHeight"""
    return bool(page.execute_script(script, selector))


def wide(page: Chrome, selector: str) -> float:
    return float(one(page, selector).rect["width"])


def eventually(page: Chrome, condition: Callable[[], bool]) -> None:
    WebDriverWait(page, DEADLINE_S, poll_frequency=0.05).until(lambda _: condition())


def test_it_opens_without_an_error_and_with_the_violation_in_view(report: Chrome) -> None:
    assert in_view(report, ".findings a")
    assert in_view(report, ".axis .pin")
    assert 'it could have been told "24.1"' in one(report, ".axis .words").text
    assert errors(report) == []


def test_one_can_look_closer_and_at_all_of_it_again_by_mouse_and_by_keys(report: Chrome) -> None:
    bar = ".axis .cut"
    one(report, ".axis-tools button[title^='The whole']").click()
    whole = wide(report, bar)
    one(report, ".axis-tools button[title$='closer']").click()
    assert wide(report, bar) == pytest.approx(2 * whole, rel=0.01)
    one(report, "svg.axis").send_keys("+")
    assert wide(report, bar) == pytest.approx(4 * whole, rel=0.01)
    one(report, "svg.axis").send_keys("0")
    assert wide(report, bar) == pytest.approx(whole, rel=0.01)
    assert errors(report) == []


def test_it_shows_the_whole_run_until_one_asks_where_it_broke(report: Chrome) -> None:
    whole = wide(report, ".axis .cut")
    report.find_element(By.XPATH, "//button[text()='where it broke']").click()
    assert wide(report, ".axis .cut") > 1.2 * whole
    assert in_view(report, ".axis .pin")


def test_a_sentence_leads_to_its_instant_and_the_cursor_tells_it_exactly(report: Chrome) -> None:
    sentence = one(report, ".findings a")
    at_s = float(sentence.get_attribute("data-at") or "nan")
    sentence.click()
    told = one(report, ".axis-tools output").text
    assert float(told.split()[0]) == pytest.approx(at_s, abs=0.001)
    eventually(report, lambda: in_view(report, ".axis .cursor"))


def test_words_stay_where_they_fit_at_any_width(report: Chrome) -> None:
    for width in (1280, 800):
        report.set_window_size(width, 900)
        eventually(report, lambda: wide(report, "svg.axis") < report.execute_script("return innerWidth"))
        assert report.execute_script(BEYOND_THE_PLOT) == []


def test_what_clients_wrote_is_shown_and_never_run(browser: Chrome, tmp_path: Path) -> None:
    key, value = "<script>document.title='run'", "</script><img src=x onerror=document.title='run'>"

    def hostile(cluster: Cluster) -> None:
        told = cluster.client(cluster.wait_for_leader()).call(Put(key, value))
        raise AssertionError(f"{told.request}")

    scenario = replace(SCENARIOS["three_nodes"], name="hostile", play=hostile)
    done = run_scenario(scenario, runs=tmp_path, world="simulated")
    browser.get((done.folder / "report.html").as_uri())
    assert key in one(browser, ".findings").text
    assert browser.title == "hostile: INVALID"
    assert errors(browser) == []
