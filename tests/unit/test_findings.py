"""The list, the catalogue and the folders of findings/ agree, and every case and scenario loads."""

import inspect
import re

import pytest

from bench.core.user_code.loading import execute_file
from bench.replays import case_file
from bench.runs.specs import Requirements
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from bench.systems.spec import SystemSpec
from tests.docs import PAGES, ROOT, replayed_findings
from tests.runs import marker_of

FINDINGS = ROOT / "findings"
FILES = [file for file in FINDINGS.glob("*/*") if file.is_file() and file.parent.name != "shared"]
CASES = sorted(file.parent.name for file in FILES if file.name == "case.json")
SCENARIOS = sorted(file.parent.name for file in FILES if file.name == "scenario.py")


def test_the_list_has_one_row_for_each_folder() -> None:
    tables = PAGES["findings/README.md"]
    listed = re.findall(r"(?m)^\| [^|]+ \| \[[^|]+?\]\((\w+)/README\.md\)", tables)
    assert sorted(listed) == sorted({file.parent.name for file in FILES})


def test_a_finding_with_a_case_is_replayed_unless_the_list_says_why_not() -> None:
    excused = re.findall(r"(?m)\((\w+)/README\.md\).*\| no: [^|]+\|$", PAGES["findings/README.md"])
    assert sorted([*replayed_findings(), *excused]) == sorted([*CASES, *SCENARIOS])


def test_the_files_have_uniform_names() -> None:
    uniform = re.compile(r"README\.md|case\.json|scenario\.py|reproduce\w*\.(sh|py)|Reproduce\.java")
    assert [file for file in FILES if not uniform.fullmatch(file.name)] == []


def test_pytest_finds_nothing_to_collect() -> None:
    assert [file for pattern in ("test_*.py", "*_test.py", "conftest.py") for file in FINDINGS.rglob(pattern)] == []


def test_every_catalogued_bug_has_its_file() -> None:
    assert [name for name, bug in THIRD_PARTY_BUGS.items() if bug.file not in FILES] == []


def test_a_case_or_scenario_outside_the_catalogue_has_its_command_on_the_page() -> None:
    for name in {*CASES, *SCENARIOS} - THIRD_PARTY_BUGS.keys():
        command = rf"findings/{name}/(case\.json --system|scenario\.py --cluster-system) "
        assert re.search(command, PAGES[f"findings/{name}/README.md"]), name


@pytest.mark.parametrize("name", CASES)
def test_a_case_loads_and_names_a_shipped_system_or_an_example(name: str) -> None:
    system = case_file.read(FINDINGS / name / "case.json").system
    assert SystemSpec.parse(system).is_shipped or (ROOT / system / "system.toml").exists()


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_scenario_has_one_test_with_a_valid_marker(name: str) -> None:
    module = execute_file(FINDINGS / name / "scenario.py")
    (test,) = (value for key, value in vars(module).items() if key.startswith("test"))
    assert list(inspect.signature(test).parameters) == ["cluster"]
    Requirements(name=name, **marker_of(test))
