"""The descriptions in examples/ load, and their versions are locked. .ci/examples builds the servers."""

from xml.etree import ElementTree

import pytest

from bench.systems import find_system
from tests.docs import PAGES, ROOT

EXAMPLES = ROOT / "examples"
SERVERS = sorted(file.parent.name for file in EXAMPLES.glob("*/system.toml"))


@pytest.mark.parametrize("name", SERVERS)
def test_a_server_is_listed_and_reports_its_leader(name: str) -> None:
    assert f"({name}/README.md)" in PAGES["examples/README.md"]
    assert find_system(str(EXAMPLES / name)).why_unsupported("leader") is None


@pytest.mark.parametrize(("manifest", "lock"), [("go.mod", "go.sum"), ("Cargo.toml", "Cargo.lock")])
def test_every_manifest_has_its_lock_file(manifest: str, lock: str) -> None:
    assert [file for file in EXAMPLES.glob(f"*/{manifest}") if not file.with_name(lock).exists()] == []


def test_every_pom_names_the_version_of_its_plugin() -> None:
    for file in EXAMPLES.glob("*/pom.xml"):
        assert ElementTree.parse(file).findtext(".//{*}plugin/{*}version"), file
