"""The table of what a description enables, and its copy in the manual."""

import re
from pathlib import Path

import pytest

from bench.core.capabilities import CAPABILITIES
from bench.systems.described.capabilities import COMPACTIONS, FOLDER_SYNCS, REQUIREMENTS, Requirement
from bench.workloads import FUNCTIONS

PAGE = Path(__file__).parents[5] / "docs/guides/your-database.md"
HEADER = "| the description has | which enables |\n|---|---|\n"
SEARCHES = {COMPACTIONS: "a search that reaches compactions", FOLDER_SYNCS: "a search for missing syncs of folders"}


def render(row: Requirement) -> str:
    enables = ", ".join(f"`{name}`" for name in row.enables) or SEARCHES[row]
    meaning = f": {CAPABILITIES[row.enables[0]]}" if len(row.enables) == 1 else ""
    return f"| {row.has} | {enables}{meaning} |\n"


def test_the_table_names_only_known_capabilities() -> None:
    assert {name for row in REQUIREMENTS for name in row.enables} <= {*CAPABILITIES, *FUNCTIONS}


def test_the_manual_has_the_current_table(request: pytest.FixtureRequest) -> None:
    rows = [render(row) for row in REQUIREMENTS if row.has and set(row.enables).isdisjoint(FUNCTIONS)]
    expected, tables = re.subn(re.escape(HEADER) + r"(\|.*\n)*", HEADER + "".join(rows), PAGE.read_text())
    assert tables == 1
    if request.config.getoption("--regenerate"):
        PAGE.write_text(expected)
    assert PAGE.read_text() == expected, "the page is out of date; run this test with --regenerate"
