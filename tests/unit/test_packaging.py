"""The package declares what it needs, and reports its version."""

from __future__ import annotations

import ast
import re
import sys
import tomllib
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from tests.docs import PAGES, ROOT
from tests.unit.sources import statements
from tools.wheel import rewrite

PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
OWN = ("bench", "faults", "findings", "node", "raft_bench", "tests", "tools")
DISTRIBUTIONS = {
    "_pytest": "pytest",
    "markdown_it": "markdown-it-py",
    "nats": "nats-py",
    "toxiproxy": "toxiproxy-python",
}
"""The distributions whose name is not that of their module."""


def imported_by(file: Path) -> Iterator[str]:
    """Yield the third-party distributions that the file imports."""
    for node in statements(ast.parse(file.read_text())):
        modules = [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
        modules += [node.module] if isinstance(node, ast.ImportFrom) and node.module and not node.level else []
        for name in (module.partition(".")[0] for module in modules):
            if name not in (*sys.stdlib_module_names, "_typeshed", *OWN) and not file.with_name(f"{name}.py").exists():
                yield DISTRIBUTIONS.get(name, name.replace("_", "-"))


def group(name: str) -> Iterator[str]:
    """Yield the requirements of a dependency group, with those of the groups that it includes."""
    for entry in PYPROJECT["dependency-groups"][name]:
        if isinstance(entry, str):
            yield entry
        else:
            yield from group(entry["include-group"])


def names_of(requirements: Iterable[str]) -> set[str]:
    return {re.split(r"[^\w-]", requirement)[0] for requirement in requirements}


def pins_in(file: str) -> set[str]:
    """Return the ``name==version`` of each line."""
    return {line.split()[0] for line in (ROOT / file).read_text().splitlines()}


def declared_for(file: Path) -> set[str]:
    """Return the distributions that are installed wherever the file is used."""
    extras = PYPROJECT["project"]["optional-dependencies"]
    more: Iterable[str]
    match file.relative_to(ROOT).parts:
        case ["tests", *_]:
            more = chain(group("dev"), *extras.values())
        case ["bench", "systems", "shipped", system, *_]:
            more = extras.get(system.partition("_")[0], ())
        case ["findings", "shared", name] | ["findings", name, _]:
            more = extras.get(name.partition("_")[0], ())
        case ["bench", "search", "dask_cluster.py"]:
            more = extras["dask"]
        case ["tools", "wheel.py"]:
            more = PYPROJECT["build-system"]["requires"]
        case _:
            more = ()
    return names_of([*PYPROJECT["project"]["dependencies"], *more])


@pytest.mark.parametrize("package", OWN)
def test_every_imported_package_is_declared(package: str) -> None:
    undeclared = {file: set(imported_by(file)) - declared_for(file) for file in (ROOT / package).rglob("*.py")}
    assert {file: names for file, names in undeclared.items() if names} == {}


def test_the_runtime_is_pinned_without_development_tools() -> None:
    pinned = names_of(pins_in("requirements.txt"))
    assert pinned >= names_of([*PYPROJECT["project"]["dependencies"], *group("test")])
    assert pinned >= {"multiprocessing-logging", "flask", "requests", "prometheus-client", "psutil", "toxiproxy-python"}
    assert pinned >= {"pytest", "pytest-xdist"}
    assert pinned & names_of(group("dev")) == names_of(group("test")) | {"markdown-it-py"}  # Rich needs it too.


def test_the_development_tools_are_pinned_with_the_same_runtime() -> None:
    pins = pins_in("requirements-dev.txt")
    assert pins >= pins_in("requirements.txt")
    assert names_of(pins) >= names_of(group("dev"))


@pytest.mark.parametrize("file", ["requirements.txt", "requirements-dev.txt", "requirements-docs.txt"])
def test_a_requirements_file_has_only_pins_that_any_installer_reads(file: str) -> None:
    assert [pin for pin in pins_in(file) if not re.fullmatch(r"[\w.-]+==[\w.]+", pin)] == []


def test_the_generator_of_the_site_is_pinned_apart() -> None:
    generator = names_of(group("docs"))
    assert names_of(pins_in("requirements-docs.txt")) >= generator
    assert names_of(pins_in("requirements.txt")) & generator == set()


@pytest.mark.parametrize(
    "source",
    [
        "    from @faults import cuts",
        "from @node.raft.core import Raft",
        '("@node.__main__", "@bench.", f"@bench.commands.{name}", "node", "node.log")',
        "usage: python -m @node",
        "from node_tools import node",
    ],
)
def test_the_wheel_prefixes_only_the_names_of_modules(source: str) -> None:
    assert rewrite(source.replace("@", "")) == source.replace("@", "raft_bench.")


def test_the_build_refuses_an_import_that_it_cannot_rewrite() -> None:
    with pytest.raises(ValueError, match="`import faults` cannot be rewritten"):
        rewrite("import faults")


def test_the_changelog_has_the_printed_version() -> None:
    name, version = CliRunner().invoke(cli, ["--version"]).output.split()
    assert name == PYPROJECT["project"]["name"]
    assert f"\n## {version} " in PAGES["docs/CHANGELOG.md"]
