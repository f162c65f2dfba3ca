"""The README and docs/ are complete, and their examples work."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import COMMANDS, cli
from bench.core.case import PROFILES
from bench.systems.spec import SystemSpec
from bench.workloads import WORKLOADS
from tests.docs import PAGES, ROOT, commands, differences, pages_with, write_files
from tests.forked import run_python

ALL_TEXT = "\n".join(text for page, text in PAGES.items() if "CHANGELOG" not in str(page))


def test_exactly_the_variables_in_the_code_are_documented() -> None:
    variable = re.compile(r"\b(?:KONSUL|BENCH|TOXIPROXY)_[A-Z_]*[A-Z]\b")
    code = "".join(file.read_text() for top in ("node", "faults", "bench") for file in (ROOT / top).rglob("*.py"))
    assert set(variable.findall(ALL_TEXT)) == set(variable.findall(code))


def test_every_profile_and_workload_is_documented() -> None:
    assert [name for name in (*PROFILES, *WORKLOADS) if not re.search(rf"(`|bench ){name}\b", ALL_TEXT)] == []


def test_the_index_lists_every_page() -> None:
    listed = re.findall(r"(?m)^- \[.+?\]\((.+?)\)", PAGES["docs/README.md"])
    pages = [page.removeprefix("docs/") for page in PAGES if page.startswith("docs/")]
    assert set(pages) - set(listed) == {"README.md"}, "add a line for each new page to docs/README.md"


def test_each_page_has_one_spelling_of_the_command() -> None:
    """Pages that work outside the checkout need the installed command."""
    spelling = re.compile(rf"(python -m bench|raft-bench) (?:{'|'.join(COMMANDS)})\b")
    assert [page for page, text in PAGES.items() if len(set(spelling.findall(text))) > 1] == []


def test_documented_options_exist() -> None:
    for command, arguments in re.findall(
        r"(?:python -m bench|raft-bench(?! documentation| -)) ([a-z-]+)([^'`#\n]*)", ALL_TEXT
    ):
        usage = CliRunner().invoke(cli, [command, "--help"])
        assert usage.exit_code == 0, command
        assert [option for option in re.findall(r"--[a-z-]+", arguments) if option not in usage.output] == []


def broken_links(page: str) -> Iterator[str]:
    """Yield the links, paths and anchors of the page that lead nowhere."""
    links = [(ROOT / page).parent / link for link in re.findall(r"\]\((?!http)([^)#]+)", PAGES[page])]
    paths = [ROOT / path for path in re.findall(r"[` ]((?:bench|faults|findings|node|tests)/[\w/.*]*)", PAGES[page])]
    yield from (str(path) for path in links + paths if not (path.exists() or any(path.parent.glob(path.name))))
    for link, anchor in re.findall(r"\]\((?!http)([^)#]*)#([^)]+)\)", PAGES[page]):
        text = ((ROOT / page).parent / link).read_text() if link else PAGES[page]
        headings = re.findall(r"(?m)^#+ (.*)", text.lower())
        if anchor not in [re.sub(r"[^\w -]", "", heading).replace(" ", "-") for heading in headings]:
            yield f"{link}#{anchor}"


def test_links_paths_and_anchors_exist() -> None:
    assert [(page, link) for page in PAGES for link in broken_links(page)] == []


def output_of(arguments: list[str]) -> str:
    if arguments[0] != "pytest":
        return CliRunner().invoke(cli, arguments, env={"BENCH_RUNS": None}, catch_exceptions=False).output
    environment = {**os.environ, "GITHUB_STEP_SUMMARY": ""}
    done = run_python("-m", *arguments, "-p", "bench.pytest_plugin", env=environment)
    assert done.returncode == 0, done.stdout
    return done.stdout


@pytest.mark.parametrize("page", pages_with("run"))
def test_examples_print_what_is_shown(page: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(page, tmp_path)
    for arguments, shown in commands(page, "run"):
        output = output_of(arguments)
        assert differences(shown, output) == [], output


@pytest.mark.parametrize("page", pages_with("file: mydb.toml"))
def test_the_example_database_supports_reads_and_writes(page: str, tmp_path: Path) -> None:
    write_files(page, tmp_path)
    assert SystemSpec.parse(str(tmp_path / "mydb.toml")).definition.why_unsupported("put") is None
