"""The public API: what it exports, its docstrings, and that the built-in tests need nothing else."""

import ast
import builtins
import inspect
import re
from pathlib import Path

import pytest

from bench import api
from bench.cluster.client import Client
from bench.cluster.network import Network
from bench.cluster.round_engine.load import Load
from bench.scenarios import rounds, test_basics, test_extended
from tests.docs import PAGES

ROUND_FILES = sorted(set(Path(rounds.__file__).parent.glob("*.py")) - {Path(rounds.__file__)})
INTERNAL_ATTRIBUTES = {"backend", "injector", "timeline"}


def verbs_of(kind: type) -> dict[str, object]:
    members = inspect.getmembers(kind, lambda member: inspect.isfunction(member) or isinstance(member, property))
    return {name: member for name, member in members if not name.startswith("_")}


def test_the_documentation_imports_only_from_the_api() -> None:
    text = "".join(
        text for page, text in PAGES.items() if page.startswith(("README", "docs/")) and "CONTRIBUTING" not in page
    )
    assert set(re.findall(r"^from ((?:raft_bench|bench|faults)[\w.]*) import", text, re.M)) == {"raft_bench.api"}


def test_each_exported_class_function_and_method_has_a_docstring() -> None:
    exported = {name: getattr(api, name) for name in api.__all__ if callable(getattr(api, name))}
    for kind in (api.Cluster, api.RoundContext, Client, Load, Network):
        exported |= {f"{kind.__name__}.{name}": verb for name, verb in verbs_of(kind).items()}
    assert [name for name, member in exported.items() if not member.__doc__] == []


def test_the_examples_of_the_reference_use_only_exported_classes() -> None:
    examples = "".join(re.findall(r"(?s)```python\n(.*?)```", PAGES["docs/reference/api.md"]))
    used = set(re.findall(r'(?<![\w."])([A-Z]\w+)[.(]', examples))
    assert used - {*api.__all__, *vars(builtins)} == set()


def test_no_verb_exists_twice() -> None:
    verbs = [name for kind in (api.Cluster, api.RoundContext, Load) for name in verbs_of(kind)]
    assert len(verbs) == len(set(verbs))


@pytest.mark.parametrize(
    "file", [*ROUND_FILES, Path(test_basics.__file__), Path(test_extended.__file__)], ids=lambda file: file.name
)
def test_the_built_in_rounds_and_scenarios_use_only_the_api(file: Path) -> None:
    nodes = list(ast.walk(ast.parse(file.read_text())))
    assert {node.attr for node in nodes if isinstance(node, ast.Attribute)} & INTERNAL_ATTRIBUTES == set()
    modules = {str(node.module) for node in nodes if isinstance(node, ast.ImportFrom)}
    ours = {module for module in modules if module.startswith(("bench", "faults"))}
    others = ours - {"bench.api", test_basics.__name__}
    # That round builds a schedule, which is pure data.
    schedules = {"bench.core.operations", "bench.core.schedule", "faults"}
    assert others == (schedules if file.name == "random_faults.py" else set())
