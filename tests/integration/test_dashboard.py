"""The live page in a real browser, beside the command line. SKIPPED where there is no browser."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver import ActionChains, Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.select import Select

from bench.live.control_client import find, send_command
from bench.live.waiting import wait_until
from tests.integration.browser import errors
from tests.integration.test_commands import Terminal, terminal_in, with_cluster

NONE: dict[str, str] = {}


@pytest.fixture(scope="module")
def up(chrome: Chrome, tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[Terminal]:
    """One cluster for all tests; each leaves it well. Without a browser there is none."""
    with terminal_in(tmp_path_factory.mktemp("dashboard"), toxiproxy) as found, pytest.MonkeyPatch.context() as patch:
        patch.setenv("BENCH_STATE_DIR", found.environment["BENCH_STATE_DIR"])
        yield with_cluster(found)


def status() -> dict[str, Any]:
    """What `python -m bench status` is told, without the time it takes to start that."""
    return send_command("default", "status")


class Page:
    def __init__(self, browser: Chrome, address: str) -> None:
        self.browser = browser
        browser.get(address)
        self.until(lambda: "leads" in browser.title, "the page shows who leads")

    def find(self, selector: str) -> WebElement:
        return self.browser.find_element(By.CSS_SELECTOR, selector)

    def click(self, selector: str) -> None:
        """With the mouse, in the middle of it."""
        ActionChains(self.browser, duration=0).move_to_element(self.find(selector)).click().perform()

    def cut(self, source: str, target: str) -> bool:
        """Whether the map shows something wrong with the link."""
        return self.find(link(source, target)).get_attribute("class") == "faulty"

    def until(self, condition: Callable[[], object], what: str) -> None:
        def found() -> bool:
            try:
                return bool(condition())
            except StaleElementReferenceException:
                return False

        wait_until(found, what)


@pytest.fixture
def page(up: Terminal, browser: Chrome) -> Iterator[Page]:
    yield Page(browser, find("default").page())
    assert errors(browser) == []
    send_command("default", "heal")


def link(source: str, target: str) -> str:
    return f'#lines [data-from="{source}"][data-to="{target}"]'


def shown(page: Page, selector: str) -> list[WebElement]:
    return [one for one in page.browser.find_elements(By.CSS_SELECTOR, selector) if one.is_displayed()]


def test_a_click_cuts_a_link_and_the_command_line_says_so(up: Terminal, page: Page) -> None:
    page.click(f"{link('n1', 'n2')} .hit")
    page.until(lambda: page.cut("n1", "n2"), "the page shows the cut")
    assert up.status()["links"] == {"n1->n2": "cut (blackhole)", "n2->n1": "cut (blackhole)"}
    page.click(f"{link('n1', 'n2')} .hit")
    page.until(lambda: not page.cut("n1", "n2"), "the page shows that it heals")
    assert up.status()["links"] == NONE


def test_the_table_of_links_cuts_one_way_and_in_every_mode_by_keyboard(page: Page) -> None:
    Select(page.find("#fault")).select_by_value("refuse")
    page.find("#one-way").send_keys(" ")
    cell = page.find('#matrix [data-from="n2"][data-to="n3"]')
    cell.send_keys("\n")
    page.until(lambda: cell.text == "refuse", "the table shows it")
    assert status()["links"] == {"n2->n3": "cut (refuse)"}
    Select(page.find("#fault")).select_by_value("delay")
    page.find('#matrix [data-from="n1"][data-to="n3"]').send_keys("\n")
    page.until(lambda: "n3->n1" in status()["links"], "the delay is there")
    page.find("#heal").send_keys("\n")
    page.until(lambda: cell.text == "·", "all is well again")


def test_a_node_that_is_dragged_out_of_its_ring_is_cut_off_until_it_is_dragged_back(page: Page) -> None:
    chain = ActionChains(page.browser, duration=50)
    chain.drag_and_drop_by_offset(page.find('#dots [data-node="n3"]'), -200, 40).perform()
    page.until(lambda: status()["groups"] == [["n1", "n2"], ["n3"]], "n3 is alone")
    page.until(lambda: page.cut("n3", "n1"), "the page shows it")
    chain.drag_and_drop(page.find('#dots [data-node="n3"]'), page.find('#dots [data-node="n2"]')).perform()
    page.until(lambda: status()["links"] == NONE, "all hear one another")


def test_groups_that_are_typed_are_cut_off_and_one_may_read_the_log_of_the_bench_alone(page: Page) -> None:
    page.find("#split input").send_keys("n1,n2 n3\n")
    page.until(lambda: status()["groups"] == [["n1", "n2"], ["n3"]], "n3 is alone")
    Select(page.find("#who")).select_by_visible_text("bench")
    page.until(lambda: "cut n1<->n3, n2<->n3" in page.find("#log").text, "the log says so")
    assert {told.get_attribute("data-who") for told in shown(page, "#log li")} == {"bench"}


def test_the_newest_line_of_the_log_stays_in_sight_until_somebody_scrolls_up(page: Page) -> None:
    def of_log(what: str) -> int:
        return int(page.browser.execute_script(f"const log = document.querySelector('#log'); return {what}"))

    def goes_on() -> None:
        before = of_log("log.children.length")
        send_command("default", "cut", a="n1", b="n3")
        send_command("default", "heal")
        page.until(lambda: of_log("log.children.length") > before + 1, "the log tells of both")

    below = "log.scrollHeight - log.scrollTop - log.clientHeight"
    while of_log("log.scrollHeight - log.clientHeight") < 100:
        goes_on()
    page.find("#scenarios summary").click()
    page.until(lambda: page.browser.find_elements(By.CSS_SELECTOR, "#scenario option"), "the box of the log is smaller")
    goes_on()
    page.until(lambda: of_log(below) < 2, "the newest line is in visibility")
    page.browser.execute_script("document.querySelector('#log').scrollTop = 0")
    page.until(lambda: of_log(below) > 2, "somebody reads what was before")
    goes_on()
    assert of_log("log.scrollTop") == 0


def test_a_node_is_killed_paused_and_brought_back(page: Page) -> None:
    def does(words: str) -> WebElement:
        return page.browser.find_element(By.XPATH, f"//tr[@data-node='n1']//button[text()='{words}']")

    def state() -> str:
        return str(status()["nodes"][0]["state"])

    for command, reached, back in (("kill", "down", "restart"), ("pause", "paused", "resume")):
        page.until(lambda command=command: does(command).is_enabled(), "the page knows that n1 runs")  # type: ignore[misc]
        does(command).click()
        page.until(lambda back=back: page.browser.find_elements(By.XPATH, f"//button[text()='{back}']"), "it shows")  # type: ignore[misc]
        assert state() == reached
        does(back).click()
        page.until(lambda: state() == "running", "n1 runs again")


def test_clients_work_as_a_workload_says_and_their_writes_are_counted(page: Page) -> None:
    Select(page.find("#workload select")).select_by_visible_text("register")
    page.find("#workload button").click()
    page.until(lambda: "3 clients at work: register" in page.find("#rate").text, "they are at work")
    page.until(lambda: not page.find("#rate").text.startswith("0 "), "writes are acknowledged")
    page.find("#rest").click()
    page.until(lambda: status()["clients"]["workload"] is None, "they have stopped")


def test_a_scenario_is_played_on_the_cluster_that_is_seen(page: Page) -> None:
    page.find("#scenarios summary").click()
    page.until(lambda: page.browser.find_elements(By.CSS_SELECTOR, "#scenario option"), "there are scenarios")
    Select(page.find("#scenario select")).select_by_visible_text("three_nodes")
    page.find("#scenario button").click()
    page.until(lambda: page.find("#played").text == "three_nodes: VALID", "it came out right")


@pytest.mark.long
def test_an_alert_is_on_the_page_while_it_fires(up: Terminal, browser: Chrome, prometheus: Path) -> None:
    named = "--name", "watched"
    assert up.run("up", "1", "--detach", "--prometheus", "--alerts-faster", "30", *named).returncode == 0
    try:
        page = Page(browser, find("watched").page())
        assert page.find("#prometheus").get_attribute("href") == f"{send_command('watched', 'status')['prometheus']}/"
        send_command("watched", "kill", node="n1")
        page.until(lambda: page.find("#alerts").text.startswith("KonsulNoLeader: "), "it fires")
        send_command("watched", "restart", node="n1")
        page.until(lambda: page.find("#alerts").text == "", "it is over")
    finally:
        up.run("down", *named)


def test_what_has_markup_in_it_is_shown_and_never_run(page: Page) -> None:
    markup = "<img src=x onerror=document.title=1>"
    send_command("default", "put", key=markup, value=markup)
    page.until(lambda: markup in (page.find("#picture").get_attribute("textContent") or ""), "the picture has the key")
    assert "leads" in page.browser.title
    assert page.browser.find_elements(By.CSS_SELECTOR, "#picture img") == []


@pytest.mark.timeout(300)
@pytest.mark.long
def test_ten_pages_at_once_all_see_a_cut_and_the_command_line_is_served(page: Page) -> None:
    """More than a browser opens connections to one server."""
    address = page.browser.current_url
    windows = [page.browser.current_window_handle]
    for _ in range(9):
        page.browser.switch_to.new_window("window")
        page.browser.get(address)
        windows.append(page.browser.current_window_handle)
    send_command("default", "cut", a="n1", b="n3")
    for window in windows:
        page.browser.switch_to.window(window)
        page.until(lambda: page.cut("n1", "n3"), f"{window} shows the cut")
        assert errors(page.browser) == []


def test_a_page_without_the_token_shows_nothing(up: Terminal, browser: Chrome) -> None:
    browser.get(find("default").url)
    wait_until(lambda: "python -m bench status --open" in browser.page_source, "it says where the address is")
    assert browser.find_elements(By.CSS_SELECTOR, "#nodes tbody tr") == []


def test_the_page_says_that_the_cluster_has_ended(up: Terminal, browser: Chrome) -> None:
    assert up.run("up", "1", "--detach", "--name", "last").returncode == 0
    page = Page(browser, find("last").page())
    assert up.run("down", "--name", "last").returncode == 0
    page.until(lambda: "The cluster has ended" in page.find("#said").text, "it says so")
    assert errors(browser) == []
