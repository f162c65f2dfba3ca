"""The reference explains each verdict, anomaly, outcome, fault kind and toxic that the output can name."""

import re
from collections.abc import Iterable

import pytest

from bench.core.operations import Outcome
from bench.core.verdict import Anomaly, Verdict
from bench.search.selection import FAULT_NAMES
from bench.verdicts.checklist import CheckState
from faults.kinds.links import TOXIC_ATTRIBUTES
from faults.links import Mode
from tests.docs import PAGES

TERMS_BY_PAGE = [
    ("results.md", Verdict),
    ("results.md", Anomaly),
    ("recovery.md", CheckState),
    ("contract.md", Outcome),
    ("faults.md", FAULT_NAMES),
    ("faults.md", Mode),
    ("toxiproxy.md", TOXIC_ATTRIBUTES),
]


def terms_in(page: str) -> set[str]:
    """Return the terms in the first column of the page's tables, without markup and parentheses."""
    cells = re.findall(r"(?m)^\| ([^|(]+)", PAGES[f"docs/reference/{page}"])
    return {term.strip("`[] ") for cell in cells for term in cell.split(", ")}


@pytest.mark.parametrize(("page", "terms"), TERMS_BY_PAGE)
def test_each_term_has_an_entry(page: str, terms: Iterable[str]) -> None:
    assert set(terms) - terms_in(page) == set()
