"""The live page in a browser. Selenium is imported late, so that other tests of the same files run without it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from bench.backends.live.waiting import wait_until

if TYPE_CHECKING:
    from selenium.webdriver import Chrome
    from selenium.webdriver.remote.webelement import WebElement


def link(source: str, target: str) -> str:
    """Return the selector of the line between two nodes, which stands for both directions."""
    first, second = sorted((source, target))
    return f'#map [data-from="{first}"][data-to="{second}"]'


class Page:
    def __init__(self, browser: Chrome, address: str) -> None:
        self.browser = browser
        browser.get(address)
        self.until(lambda: "leads" in browser.title, "the page shows the leader")

    def find(self, selector: str) -> WebElement:
        return self.browser.find_element("css selector", selector)

    def click(self, selector: str) -> None:
        """Click the centre of the element with the mouse."""
        from selenium.webdriver import ActionChains

        ActionChains(self.browser, duration=0).move_to_element(self.find(selector)).click().perform()

    def settle(self) -> None:
        """Wait until the page shows the outcome of each click, and takes the next one."""
        self.until(lambda: not self.browser.find_elements("css selector", "[aria-busy]"), "no control is busy")

    def emulate_offline(self, *, is_offline: bool) -> None:
        conditions = {"offline": is_offline, "latency": 0, "downloadThroughput": -1, "uploadThroughput": -1}
        self.browser.execute_cdp_cmd("Network.enable", {})
        self.browser.execute_cdp_cmd("Network.emulateNetworkConditions", conditions)

    def choose(self, selector: str, text: str) -> None:
        """Choose the option with this text in a drop-down list."""
        from selenium.webdriver.support.select import Select

        Select(self.find(selector)).select_by_visible_text(text)

    def cut(self, source: str, target: str) -> bool:
        """Return whether the map shows the link as cut in both directions."""
        return self.find(f"{link(source, target)} g").get_attribute("class") == "severed"

    def until(self, condition: Callable[[], object], what: str) -> None:
        from selenium.common.exceptions import StaleElementReferenceException

        def poll() -> bool:
            try:
                return bool(condition())
            except StaleElementReferenceException:
                return False

        wait_until(poll, what)
