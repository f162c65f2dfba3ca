"""A headless Chromium or Chrome, driven by Selenium.

Tests that use the `browser` fixture are skipped if none is installed. Each worker starts one browser, and each test
or module gets its own tab.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

from tests.marks import require_tool, why_missing

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

BROWSERS = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable")
DRIVER = "chromedriver"
OPTIONS = ("--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--disable-background-networking")
"""The sandbox does not work as root. The tests open only the bench's own pages."""
UNUSED_PARTS = (
    "--disable-gpu",
    "--disable-software-rasterizer",
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,PreloadTopChromeWebUI,SpareRendererForSitePerProcess",
)
"""An emulated GPU and the browser's own controls would take a third of the time of its start."""
SIZE = (1280, 900)


@contextmanager
def started() -> Iterator[Chrome]:
    """Start the browser, or skip the test if it or Selenium is not installed."""
    require_tool("selenium")
    from selenium.webdriver import Chrome, ChromeOptions, ChromeService

    binary, driver = next(filter(None, map(shutil.which, BROWSERS)), None), shutil.which(DRIVER)
    if binary is None or driver is None:
        pytest.skip(why_missing(DRIVER))
    options = ChromeOptions()
    options.binary_location = binary
    for option in (*OPTIONS, *UNUSED_PARTS, f"--window-size={SIZE[0]},{SIZE[1]}"):
        options.add_argument(option)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    chrome = Chrome(options=options, service=ChromeService(driver))
    try:
        yield chrome
    finally:
        chrome.quit()


@contextmanager
def tab_of(chrome: Chrome) -> Iterator[Chrome]:
    """Open a tab, and afterwards close it and any others that the test opened."""
    (first,) = chrome.window_handles
    chrome.switch_to.new_window("tab")
    errors(chrome)
    try:
        yield chrome
    finally:
        for handle in chrome.window_handles:
            if handle != first:
                chrome.switch_to.window(handle)
                chrome.close()
        chrome.switch_to.window(first)


def errors(chrome: Chrome) -> list[str]:
    """Return the console errors since the last call."""
    log = chrome.get_log("browser")  # type: ignore[no-untyped-call]
    return [entry["message"] for entry in log if entry["level"] == "SEVERE"]
