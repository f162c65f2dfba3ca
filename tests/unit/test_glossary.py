"""The glossary has an entry for each term of the output that the code can list."""

import re
from collections.abc import Iterable

import pytest

from bench.cluster.recovery.checklist import CheckState
from bench.core.operations import Outcome
from bench.core.verdict import Anomaly, Verdict
from bench.search.selection import FAULT_NAMES
from faults.links import Mode
from tests.docs import PAGES

TERMS_BY_SECTION = [
    ("Verdicts", Verdict),
    ("Anomalies", Anomaly),
    ("Requests", Outcome),
    ("Faults", FAULT_NAMES),
    ("Faults", Mode),
    ("Runs", CheckState),
]


def terms_in(section: str) -> set[str]:
    """Return the terms in the first column of the section's tables."""
    text = PAGES["docs/reference/glossary.md"].partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    cells = re.findall(r"(?m)^\| (.+?) \|", text)
    return {term.strip("`") for cell in cells for term in cell.split(", ")}


@pytest.mark.parametrize(("section", "terms"), TERMS_BY_SECTION)
def test_each_term_has_an_entry(section: str, terms: Iterable[str]) -> None:
    assert set(terms) - terms_in(section) == set()
