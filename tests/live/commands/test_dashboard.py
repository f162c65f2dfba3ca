"""The dashboard in a real browser. Skipped if none is installed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

pytest.importorskip("selenium", reason="No module named selenium; run: pip install -r requirements-dev.txt")

from selenium.webdriver import ActionChains, Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.select import Select

from bench.backends.live.waiting import wait_until
from bench.control.client import find, send_command
from bench.core.timeline import UserCommand, select
from tests.live.browser import errors
from tests.live.commands.live_page import Page, link
from tests.live.terminal import Terminal, terminal_in

pytestmark = pytest.mark.long

NONE: dict[str, str] = {}
CUT = {"fault": "Cut", "sources": ["n1"], "targets": ["n3"]}


@pytest.fixture(scope="module")
def up(chrome: Chrome, tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[Terminal]:
    """Start one cluster for all tests. Each test must leave it healthy."""
    with terminal_in(tmp_path_factory.mktemp("dashboard"), toxiproxy) as terminal:
        terminal.up()
        yield terminal


@pytest.fixture(autouse=True)
def shared_registry(up: Terminal, own_registry: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let this process find the clusters of `up`."""
    monkeypatch.setenv("BENCH_STATE_DIR", up.environment["BENCH_STATE_DIR"])


def status() -> dict[str, Any]:
    """Return the cluster status without the startup cost of the command line."""
    return send_command("default", "status")


@pytest.fixture
def page(up: Terminal, browser: Chrome) -> Iterator[Page]:
    yield Page(browser, find("default").page())
    assert errors(browser) == []
    send_command("default", "heal")


def shown(page: Page, selector: str) -> list[WebElement]:
    return [element for element in page.browser.find_elements(By.CSS_SELECTOR, selector) if element.is_displayed()]


def test_click_cuts_and_heals_a_link(up: Terminal, page: Page) -> None:
    page.click(f"{link('n1', 'n2')} .hit")
    page.until(lambda: page.cut("n1", "n2"), "the page shows the cut")
    assert page.find("#message").text == ""
    assert up.status()["links"] == {"n1->n2": "cut (blackhole)", "n2->n1": "cut (blackhole)"}
    page.settle()
    page.click(f"{link('n1', 'n2')} .hit")
    page.until(lambda: not page.cut("n1", "n2"), "the page shows that it heals")
    assert up.status()["links"] == NONE


def test_link_table_works_by_keyboard(page: Page) -> None:
    page.find("#more").send_keys("\n")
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
    page.until(lambda: cell.text == "·", "all links are healed")


def test_one_button_isolates_and_rejoins_a_node(page: Page) -> None:
    button = page.find('#nodes [data-node="n3"] .isolate')
    button.click()
    page.until(lambda: button.text == "rejoin", "the page shows that n3 is alone")
    assert status()["groups"] == [["n1", "n2"], ["n3"]]
    button.click()
    page.until(lambda: status()["links"] == NONE, "all links are healed")


def test_rejoin_restores_a_partition_and_the_cut_of_a_port(page: Page) -> None:
    send_command("default", "inject", fault={"fault": "Cut", "sources": ["n3"], "mode": "hold"})
    send_command("default", "inject", fault={**CUT, "targets": ["n2"], "port": "peer"})
    before = status()["links"]
    button = page.find('[aria-label="isolate n1"]')
    button.click()
    page.until(lambda: button.text == "rejoin", "the page shows that n1 is alone")
    button.click()
    page.settle()
    assert status()["links"] == before


def test_a_second_click_on_a_link_undoes_only_the_first(page: Page) -> None:
    def click(source: str, target: str) -> dict[str, list[str]]:
        page.find(f'#matrix [data-from="{source}"][data-to="{target}"]').click()
        page.settle()
        return dict(status()["link_labels"])

    page.find("#more").click()
    page.choose("#fault", "delays by 200 ms")
    delayed = click("n1", "n2")
    page.choose("#fault", "cuts: packets are dropped")
    page.find("#one-way").click()
    one_way = click("n1", "n2")
    assert one_way == {"n1->n2": ["cut", "200ms"], "n2->n1": ["200ms"]}
    assert click("n2", "n1") == {"n1->n2": ["cut", "200ms"], "n2->n1": ["cut", "200ms"]}
    assert click("n2", "n1") == one_way
    assert click("n1", "n2") == delayed
    page.choose("#fault", "delays by 200 ms")
    assert click("n1", "n2") == {}


@pytest.mark.parametrize(
    ("earlier", "is_line", "clicked"),
    [
        ({"fault": "Delay", "latency_ms": 50}, True, ["cut", "50ms"]),
        ({"fault": "Cut", "mode": "refuse", "both_ways": False}, True, None),
        ({"fault": "Cut", "mode": "hold"}, False, ["cut"]),
        ({"fault": "Cut", "both_ways": False}, False, None),
    ],
)
def test_a_second_click_restores_the_earlier_fault_of_a_link(
    page: Page, earlier: dict[str, object], is_line: bool, clicked: list[str] | None
) -> None:
    def click() -> dict[str, list[str]]:
        page.click(f"{link('n2', 'n3')} .hit" if is_line else cell)
        page.settle()
        return dict(status()["link_labels"])

    cell = '#matrix [data-from="n2"][data-to="n3"]'
    send_command("default", "inject", fault={**earlier, "sources": ["n2"], "targets": ["n3"]})
    before = status()["link_labels"]
    page.until(lambda: page.find(cell).get_attribute("class") == "faulty", "the page shows the fault")
    if not is_line:
        page.find("#more").click()
    first = click()
    assert click() == before
    assert first.get("n2->n3") == clicked


@pytest.mark.parametrize("gap_s", [0, 0.35])
def test_a_double_click_is_one_action(up: Terminal, page: Page, gap_s: float) -> None:
    def recorded() -> list[str]:
        records = select(up.stored_run().evidence().timeline, UserCommand)
        return [type(step).__name__ for record in records for step in record.commands]

    before = len(recorded())
    for label in ("kill", "restart", "isolate"):
        button = page.find(f'[aria-label="{label} n1"]')
        ActionChains(page.browser, duration=0).click(button).pause(gap_s).click().perform()
        page.settle()
    assert recorded()[before:] == ["Inject", "Restart", "Inject"]


def test_partition_form_takes_the_pages_notation_and_shows_errors(page: Page) -> None:
    page.find("#more").click()
    field = page.find("#partition input")
    field.send_keys("n1 n9\n")
    page.until(lambda: page.find("#message").text.startswith("there is no node n9"), "the page shows the error")
    assert all("400" in error for error in errors(page.browser))
    field.clear()
    field.send_keys("{n1 n3} | {n2}\n")
    page.until(lambda: page.find("#groups").text == "partition: {n1 n3} | {n2}", "the page shows the partition")
    assert page.find("#message").text == ""


def test_split_form_partitions_and_log_filters_by_source(page: Page) -> None:
    page.find("#more").click()
    page.find("#partition input").send_keys("n1, n2 n3\n")
    page.until(lambda: status()["groups"] == [["n1", "n2"], ["n3"]], "n3 is alone")
    page.find("#more").click()
    Select(page.find("#source")).select_by_visible_text("links")
    page.until(lambda: "n1<->n3, n2<->n3 were cut" in page.find("#log").text, "the log shows the cut")
    assert {entry.get_attribute("data-source") for entry in shown(page, "#log li")} == {"links"}


def test_a_refusal_appears_beside_its_button(page: Page) -> None:
    page.find('[aria-label="isolate n3"]').click()
    page.until(lambda: page.cut("n1", "n3"), "n3 is cut off")
    page.find('[aria-label="isolate n2"]').click()
    page.until(lambda: page.browser.title.startswith("no node leads"), "the leader steps down")
    page.find("#request [value=get]").click()
    output = page.find("#request output")
    page.until(lambda: "the read" in output.text, "the page shows the refusal")
    assert "--node" not in output.text
    assert all("400" in str(error) for error in errors(page.browser))


def test_log_scrolls_to_new_lines_until_the_user_scrolls_up(page: Page) -> None:
    def evaluate(expression: str) -> int:
        return int(page.browser.execute_script(f"const log = document.querySelector('#log'); return {expression}"))

    def add_events() -> None:
        before = evaluate("log.children.length")
        send_command("default", "inject", fault=CUT)
        send_command("default", "heal")
        page.until(lambda: evaluate("log.children.length") > before + 1, "the log shows both events")

    below = "log.scrollHeight - log.scrollTop - log.clientHeight"
    while evaluate("log.scrollHeight - log.clientHeight") < 100:
        add_events()
    page.browser.execute_script("document.querySelector('#log').style.maxHeight = '80px'")  # The box shrinks.
    add_events()
    page.until(lambda: evaluate(below) < 2, "the newest line is visible")
    page.browser.execute_script("document.querySelector('#log').scrollTop = 0")
    page.until(lambda: evaluate(below) > 2, "the log is scrolled up")
    add_events()
    assert evaluate("log.scrollTop") == 0


def test_buttons_kill_restart_pause_and_resume_a_node(page: Page) -> None:
    def button(label: str) -> WebElement:
        return page.browser.find_element(By.XPATH, f"//tr[@data-node='n1']//button[text()='{label}']")

    def state() -> str:
        return str(status()["nodes"][0]["state"])

    for command, expected, undo in (("kill", "down", "restart"), ("pause", "paused", "resume")):
        page.until(lambda command=command: button(command).is_enabled(), "the page knows that n1 runs")  # type: ignore[misc]
        button(command).click()
        page.until(lambda undo=undo: page.browser.find_elements(By.XPATH, f"//button[text()='{undo}']"), "it shows")  # type: ignore[misc]
        assert state() == expected
        button(undo).click()
        page.until(lambda: state() == "running", "n1 runs again")


def test_workload_form_starts_and_stops_clients(page: Page) -> None:
    Select(page.find("#workload select")).select_by_visible_text("register")
    page.find("#workload button").click()
    page.until(lambda: "3 clients running: register" in page.find("#rate").text, "the clients run")
    page.until(lambda: not page.find("#rate").text.startswith("0 "), "writes are acknowledged")
    page.find("#stop-workload").click()
    page.until(lambda: status()["clients"]["workload"] is None, "they have stopped")


def test_alert_is_shown_while_it_fires(up: Terminal, browser: Chrome, prometheus: Path) -> None:
    named = "--name", "watched"
    assert up.run("up", "1", "--detach", "--prometheus", "--alerts-faster", "30", *named).returncode == 0
    try:
        page = Page(browser, find("watched").page())
        assert page.find("#prometheus").get_attribute("href") == f"{send_command('watched', 'status')['prometheus']}/"
        send_command("watched", "inject", fault={"fault": "Kill", "node": "n1"})
        page.until(lambda: page.find("#alerts").text.startswith("KonsulNoLeader: "), "it fires")
        send_command("watched", "restart", nodes=["n1"])
        page.until(lambda: page.find("#alerts").text == "", "it is over")
    finally:
        up.run("down", *named)


def test_markup_is_shown_as_text(page: Page) -> None:
    markup = "<img src=x onerror=document.title=1>"
    send_command("default", "put", key=markup, value=markup)
    page.until(lambda: markup in (page.find("#picture").get_attribute("textContent") or ""), "the picture has the key")
    assert "leads" in page.browser.title
    assert page.browser.find_elements(By.CSS_SELECTOR, "#picture img") == []


@pytest.mark.timeout(300)
def test_ten_open_pages_all_update_and_do_not_block_commands(page: Page) -> None:
    """Ten exceeds a browser's connection limit per server."""
    address = page.browser.current_url
    windows = [page.browser.current_window_handle]
    for _ in range(9):
        page.browser.switch_to.new_window("window")
        page.browser.get(address)
        windows.append(page.browser.current_window_handle)
    send_command("default", "inject", fault=CUT)
    for window in windows:
        page.browser.switch_to.window(window)
        page.until(lambda: page.cut("n1", "n3"), f"{window} shows the cut")
        assert errors(page.browser) == []


def test_a_page_without_the_token_shows_nothing(up: Terminal, browser: Chrome) -> None:
    browser.get(find("default").url)
    wait_until(lambda: "python -m bench status --open" in browser.page_source, "the page shows the hint")
    assert browser.find_elements(By.CSS_SELECTOR, "#nodes tbody tr") == []


def test_page_follows_a_cluster_from_its_spare_to_its_end(up: Terminal, browser: Chrome) -> None:
    assert up.run("up", "2", "--spare", "1", "--detach", "--name", "last").returncode == 0
    try:
        page = Page(browser, find("last").page())
        label = page.find('#nodes [data-node="n3"] .state')
        assert label.text == "spare"
        for action, expected in (("join", "Follower"), ("leave", "removed")):
            up.succeed("member", action, "n3", "--name", "last")
            page.until(lambda expected=expected: label.text.endswith(expected), f"n3 is {expected}")  # type: ignore[misc]
        for _ in range(2):
            up.succeed("kill", "n1", "--on-log", "never", "--name", "last")
        page.until(lambda: page.find("#waiting").text == "waiting: n1 is killed when it logs 'never'", "it is listed")
        assert len(send_command("last", "status")["waiting"]) == 1

        process = psutil.Process(find("last").pid)
        process.suspend()
        try:
            page.until(lambda: page.find("#leader").text.startswith("no answer for "), "the page notices")
        finally:
            process.resume()
        page.until(lambda: "leads" in browser.title, "the page is live again")
        page.find("#more").click()
    finally:
        assert up.run("down", "--name", "last").returncode == 0
    page.until(lambda: page.find("#leader").text == "the cluster has ended", "the page reports the shutdown")
    assert browser.title.startswith("the cluster has ended")
    assert not page.find("#link-faults").is_displayed()
    assert [error for error in errors(browser) if "net::ERR_" not in error] == []  # A picture may have been due.
