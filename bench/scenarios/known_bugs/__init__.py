"""Bugs from real systems, seeded into the bundled node, each with a small case that triggers it.

catalogue.toml lists them, `node.flaws` has the broken code, and cases/ has the cases, which `explore` found and shrank.
third_party/ has cases for bugs in unmodified releases of third-party systems.
"""

import tomllib
from pathlib import Path
from typing import NamedTuple

FOLDER = Path(__file__).parent


class SeededBug(NamedTuple):
    topic: str
    rule: str
    source: str
    case_file: Path


BUGS = {
    name: SeededBug(topic, fields["rule"], fields["source"], FOLDER / "cases" / f"{name}.json")
    for topic, bugs in tomllib.loads((FOLDER / "catalogue.toml").read_text(encoding="utf-8")).items()
    for name, fields in bugs.items()
}


class ThirdPartyBug(NamedTuple):
    file: Path
    """A case or a scenario."""
    summary: str
    affected: str
    fixed: str = ""


THIRD_PARTY_BUGS = {
    name: ThirdPartyBug(next(FOLDER.glob(f"third_party/{name}.*")), **fields)
    for name, fields in tomllib.loads((FOLDER / "third_party/catalogue.toml").read_text(encoding="utf-8")).items()
}
