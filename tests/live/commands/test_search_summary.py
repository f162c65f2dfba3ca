"""The links of a search's summary, and the violations of a report, in a real browser."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

pytest.importorskip("selenium", reason="No module named selenium; run: pip install -r requirements-dev.txt")

from selenium.webdriver import Chrome

from bench.core.case import Case
from bench.core.verdict import CheckResult, Verdict, signature
from bench.core.violation import FailureSignature, Precondition
from tests.live.browser import errors
from tests.unit.bench.searches import SHORT_SEARCH, bench, store_results

LOST = CheckResult(
    "linearizable",
    Verdict.INVALID,
    "the cart is gone",
    at_s=0.3,
    signature=FailureSignature("lost write", faults=("pause",)),
    precondition=Precondition(faults=("pause",)),
)
LEADERS = replace(LOST, reason="n1 and n2 lead", at_s=0.4, signature=FailureSignature("two leaders"))
NO_WRITES = CheckResult(
    "available", Verdict.OUTAGE, "all writes failed", 0.5, signature=FailureSignature("no writes", faults=("a", "b"))
)
NO_READS = replace(NO_WRITES, reason="all reads failed", at_s=0.2, signature=FailureSignature('"no" <reads> #5% é'))
RESULTS = (LOST, LEADERS, NO_WRITES, NO_READS)
"""The violations of one run. The second is reported only if the first is known or ignored."""
SEARCH = f"{SHORT_SEARCH} --seeds 1 --no-shrink --json"
SHOWN = "[...document.querySelectorAll(arguments[0])].filter((element) => element.checkVisibility())"
"""An expression for the visible elements of a selector. Selenium's own methods take a request for each element."""


@pytest.fixture(autouse=True)
def several_violations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.cluster.round_engine.load.READS_PER_S", 10)
    monkeypatch.setattr("bench.cluster.round_engine.load.WRITES_PER_S", 15)
    store_results(monkeypatch, RESULTS)


def summary_of(runs: Path, options: str = "") -> str:
    return Path(json.loads(bench(runs, f"{SEARCH} {options}").stdout)["page"]).as_uri()


def texts(page: Chrome, selector: str, attribute: str = "innerText") -> list[str]:
    return list(page.execute_script(f"return {SHOWN}.map((element) => element.{attribute})", selector))


def click(page: Chrome, selector: str, number: int = 0) -> None:
    page.execute_script(f"{SHOWN}[{number}].click()", selector)


def follow_links(page: Chrome, summary: str) -> Iterator[tuple[str, str]]:
    """Yield the text of each link and the headline to which it leads, after checking the tab and the case there."""
    page.get(summary)
    for name, address in list(zip(texts(page, "a"), texts(page, "a", "href"), strict=True)):
        page.get(address)
        (headline,) = texts(page, "h1")
        (tab,) = texts(page, "#violations label:has(:checked)")
        assert tab.partition(" ")[2] == name
        assert wanted_by_case(page) == name
        yield name, headline
    assert errors(page) == []


def wanted_by_case(page: Chrome) -> str:
    """Return the violation of the case that the tab "Reproduce" offers, and that its commands name."""
    click(page, "[value=reproduce]")
    (file,) = texts(page, "a[download]")
    assert f" replay {file} " in texts(page, "#reproduce pre")[0]
    (address,) = texts(page, "a[download]", "href")
    case = Case.from_json(base64.b64decode(address.partition(",")[2]))
    assert case.violation is not None
    return str(case.violation.signature)


def named(*results: CheckResult) -> dict[str, str]:
    return {str(signature(result)): result.reason for result in results}


def test_every_link_leads_to_its_violation_also_after_resume(browser: Chrome, tmp_path: Path) -> None:
    tables = []
    for options in ("", "--resume"):
        summary = summary_of(tmp_path, options)
        assert dict(follow_links(browser, summary)) == named(LOST, NO_WRITES, NO_READS)
        browser.get(summary)
        tables.append(texts(browser, "td"))
    assert tables[0] == tables[1] != []


def test_every_link_leads_to_its_violation_behind_a_known_finding(browser: Chrome, tmp_path: Path) -> None:
    known = tmp_path / "known"
    summary_of(tmp_path)
    assert bench(tmp_path, f"known last {known} note").exit_code == 0
    for options in ("", "--resume"):
        assert dict(follow_links(browser, summary_of(tmp_path, f"--known {known} {options}"))) == named(*RESULTS)


def test_each_tab_has_a_name_and_an_address_that_survives_a_reload(browser: Chrome, tmp_path: Path) -> None:
    summary_of(tmp_path)
    report = next(tmp_path.rglob("report.html")).as_uri()
    browser.get(f"{report}#no+such+violation")
    in_order = (NO_READS, LOST, NO_WRITES)
    assert texts(browser, "#violations label") == [f"{result.verdict} {signature(result)}" for result in in_order]
    assert texts(browser, "h1") == [NO_READS.reason]

    click(browser, "#violations label", 2)
    browser.refresh()
    assert texts(browser, "h1") == [NO_WRITES.reason]

    click(browser, "[value=checks]")
    click(browser, "#results a", texts(browser, "#results a").index(LEADERS.reason))
    browser.refresh()
    assert texts(browser, "h1") == [LEADERS.reason]
    assert errors(browser) == []
