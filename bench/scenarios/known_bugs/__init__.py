"""The bugs that `list --bugs` lists: those seeded into the bundled node, and those of third-party systems.

A seeded bug is modelled on a bug of a real system. catalogue.toml lists them, `node.seeded_bugs` has the broken code,
and cases/ has a small case for each, which the fuzzer in tools/fuzz_node found and shrank.

A third-party bug is in an unmodified release. The repository's findings/ has its case or scenario.
"""

import tomllib
from pathlib import Path
from typing import NamedTuple

FOLDER = Path(__file__).parent


class SeededBug(NamedTuple):
    topic: str
    symptom: str
    rule: str
    source: str
    case_file: Path
    needs_invariants: bool = False
    """Whether only the fuzzer's invariants detect the bug in that case."""


BUGS = {
    name: SeededBug(topic, case_file=FOLDER / "cases" / f"{name}.json", **fields)
    for topic, bugs in tomllib.loads((FOLDER / "catalogue.toml").read_text(encoding="utf-8")).items()
    for name, fields in bugs.items()
}


class ThirdPartyBug(NamedTuple):
    file: Path
    """A case or a scenario."""
    summary: str
    affected: str
    fixed: str = ""


def _case_or_scenario(folder: Path) -> Path:
    case = folder / "case.json"
    return case if case.exists() else folder / "scenario.py"


FINDINGS = FOLDER.parents[2] / "findings"
THIRD_PARTY_BUGS = {
    name: ThirdPartyBug(_case_or_scenario(FINDINGS / name), **fields)
    for name, fields in tomllib.loads((FINDINGS / "catalogue.toml").read_text(encoding="utf-8")).items()
}
