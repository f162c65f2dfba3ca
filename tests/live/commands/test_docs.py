"""The documentation's examples that need a running cluster."""

from __future__ import annotations

import ast
import re
import shlex
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from bench.backends.live.waiting import wait_until
from tests.docs import PAGES, ROOT, apply_diff, commands, differences, missing_lines, outline, pages_with, write_files
from tests.forked import run_pytest
from tests.live.clusters import TOYS
from tests.live.terminal import Terminal, terminal_in

LIGHT_LOAD = """
from bench.cluster.round_engine import load
load.WRITES_PER_S = load.READS_PER_S = 6
"""
"""A conftest.py for the tutorial's replays. The full load, which its search keeps, saturates two cores."""
OTHER_NAMES = re.compile("(?:lost.write.or.)?stale([ _])read")
"""The other names of the tutorial's lost write, in prose and in the name of its test.

The load may write the key again before a second read, and one disk may happen to keep the unsynced write.
"""


@pytest.mark.parametrize("page", pages_with("live"))
def test_examples_print_what_is_shown(
    page: str, tmp_path: Path, toxiproxy: Path, request: pytest.FixtureRequest
) -> None:
    if any(arguments[0] == "clock-jump" for arguments, _ in commands(page, "live")):
        request.getfixturevalue("clock_jumps")

    def prints(arguments: list[str], shown: list[str]) -> bool:
        return not missing_lines(shown, terminal.run(*arguments).stdout)

    with terminal_in(tmp_path, toxiproxy) as terminal:
        terminal.up()
        for arguments, shown in commands(page, "live"):
            if arguments[0] in ("status", "get"):  # The example shows the state after an election.
                wait_until(partial(prints, arguments, shown), f"{arguments} prints {shown}")
            else:
                assert missing_lines(shown, terminal.run(*arguments).stdout) == []


@pytest.mark.usefixtures("toxiproxy", "interceptor")
def test_the_documented_tests_pass_on_the_readmes_database_and_none_is_skipped(tmp_path: Path) -> None:
    programs: dict[str, str] = {}
    write_files("README.md", tmp_path)
    for page, text in PAGES.items():
        if re.search("<!-- file: test_(?!outage)", text):
            write_files(page, tmp_path)
            for file in tmp_path.glob("test_*.py"):
                program = ast.dump(ast.parse(file.read_text()))
                assert programs.setdefault(file.name, program) == program, f"{page} has another {file.name}; rename it"
    store = (ROOT / "docs/tutorials/quorumdb/quorumdb.py").read_text()
    (tmp_path / "quorumdb.py").write_text(store.replace("log.flush()", "log.flush(); os.fsync(self.log.fileno())"))
    (tmp_path / "mydb").write_text(f"#!{sys.executable}\n{(TOYS / 'mydb.py').read_text()}")
    (tmp_path / "mydb").chmod(0o755)

    output = run_pytest(tmp_path, *programs, "--cluster-system", "mydb.toml").stdout

    assert re.match(r"\d+ passed in ", output.splitlines()[-1]), output


@pytest.mark.usefixtures("toxiproxy", "interceptor")
def test_the_rolling_upgrade_passes_with_a_flag_that_only_the_new_version_takes(tmp_path: Path) -> None:
    page = "docs/guides/versions.md"
    write_files("README.md", tmp_path)
    write_files(page, tmp_path)
    old = f"#!{sys.executable}\n{(TOYS / 'mydb.py').read_text()}"
    for version, program in ("v1", old), ("v2", old.replace('"--data"', '"--data", "--format"')):
        folder = shutil.copytree(ROOT / "docs/tutorials/quorumdb", tmp_path / version)
        (folder / "mydb").write_text(program)
        (folder / "mydb").chmod(0o755)
    (((_, *arguments), shown),) = commands(page, "upgrade")

    output = run_pytest(tmp_path, *arguments, "--verbosity=0").stdout

    assert differences(shown, output) == [], output


def run_shell_command(terminal: Terminal, command: str) -> str:
    match shlex.split(command):
        case [*words, ">", file]:
            (terminal.folder / file).write_text(run_shell_command(terminal, shlex.join(words)))
            return ""
        case ["python", "-m", *arguments]:
            process = terminal.start(*arguments)
        case ["pytest", *arguments]:
            process = terminal.start("pytest", "-p", "bench.pytest_plugin", *arguments)
        case _:
            return subprocess.check_output(["sh", "-c", command], cwd=terminal.folder, text=True)
    process.wait()
    print(process.stderr())
    return process.stdout()


@pytest.mark.long  # tests/live/search/test_replaying.py covers the search, the shrinking and the generated test.
@pytest.mark.timeout(600)
def test_the_tutorial_finds_keeps_and_fixes_its_bug(terminal: Terminal) -> None:
    page = PAGES["docs/tutorials/first-bug.md"].replace("raft-bench ", "python -m bench ")
    shutil.copytree(ROOT / "docs/tutorials/quorumdb", terminal.folder, dirs_exist_ok=True)
    assert (terminal.folder / "quorumdb.toml").read_text() in page
    (terminal.folder / "conftest.py").write_text(LIGHT_LOAD)
    terminal.environment["COLUMNS"] = "200"  # pytest omits a failure's message if the test's name fills the line.
    for kind, block in re.findall(r"(?s)(<!-- tutorial -->\n```console|```diff)\n(.*?)```", page):
        if kind == "```diff":
            apply_diff(block, terminal.folder / "quorumdb.py")
        for command, *shown in map(str.splitlines, block.split("$ ")[1:]):
            output = run_shell_command(terminal, command)
            printed = outline(OTHER_NAMES.sub(r"lost\1write", output).splitlines())
            # A violation that only the final checks find is printed with its round.
            printed = [line for line in printed if not line.startswith(("0 round on", "power_loss:"))]
            expected = "".join("(.*\n)*" if line == "..." else f"{re.escape(line)}\n" for line in outline(shown))
            assert re.fullmatch(expected, "".join(f"{line}\n" for line in printed)), output
            assert ("unsynced bytes of log" in output) == ("unsynced bytes of log" in "".join(shown))
