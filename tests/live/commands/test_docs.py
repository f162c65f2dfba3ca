"""The documentation's examples that need a running cluster."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from bench.live.waiting import wait_until
from tests.docs import PAGES, ROOT, commands, missing_lines, outline, pages_with, write_files
from tests.forked import run_pytest
from tests.live.clusters import TOYS
from tests.live.terminal import terminal_in, with_cluster


@pytest.mark.parametrize("page", pages_with("live"))
def test_examples_print_what_is_shown(
    page: str, tmp_path: Path, toxiproxy: Path, request: pytest.FixtureRequest
) -> None:
    if any(arguments[0] == "clock" for arguments, _ in commands(page, "live")):
        request.getfixturevalue("clock_jumps")

    def prints(arguments: list[str], shown: list[str]) -> bool:
        return not missing_lines(shown, terminal.run(*arguments).stdout)

    with terminal_in(tmp_path, toxiproxy) as terminal:
        with_cluster(terminal)
        for arguments, shown in commands(page, "live"):
            if arguments[0] in ("status", "get"):  # The example shows the state after an election.
                wait_until(partial(prints, arguments, shown), f"{arguments} prints {shown}")
            else:
                assert missing_lines(shown, terminal.run(*arguments).stdout) == []


@pytest.mark.usefixtures("toxiproxy", "interceptor")
@pytest.mark.parametrize(
    "page", [page for page, text in PAGES.items() if re.search("<!-- file: test_(?!outage)", text)]
)
def test_the_documented_tests_pass_on_the_readmes_database_and_none_is_skipped(page: str, tmp_path: Path) -> None:
    write_files("README.md", tmp_path)
    (tmp_path / "test_partition.py").unlink()  # The other pages need only the README's description.
    write_files(page, tmp_path)
    store = (ROOT / "docs/tutorials/quorumdb/quorumdb.py").read_text()
    (tmp_path / "quorumdb.py").write_text(store.replace("log.flush()", "log.flush(); os.fsync(self.log.fileno())"))
    (tmp_path / "mydb").write_text(f"#!{sys.executable}\n{(TOYS / 'mydb.py').read_text()}")
    (tmp_path / "mydb").chmod(0o755)

    output = run_pytest(tmp_path, "--cluster-system", "mydb.toml").stdout

    assert re.match(r"\d+ passed in ", output.splitlines()[-1]), output


@pytest.mark.timeout(300)
def test_the_tutorial_finds_keeps_and_fixes_its_bug(tmp_path: Path, toxiproxy: Path) -> None:
    page, folder = PAGES["docs/tutorials/first-bug.md"], tmp_path / "quorumdb"
    shutil.copytree(ROOT / "docs/tutorials/quorumdb", folder)
    assert (folder / "quorumdb.toml").read_text() in page
    python, program = shlex.quote(sys.executable), folder / "quorumdb.py"
    with terminal_in(folder, toxiproxy) as terminal:
        # The checkout stands in for an installed bench.
        environment = terminal.environment | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        aliases = f'alias python="{python}" pytest="{python} -m pytest -p bench.pytest_plugin.plugin"\n'
        for kind, block in re.findall(r"(?s)(<!-- tutorial -->\n```console|```diff)\n(.*?)```", page):
            if kind == "```diff":
                before, after = re.sub(r"(?m)^(\+.*\n|.)", "", block), re.sub(r"(?m)^(-.*\n|.)", "", block)
                program.write_text(program.read_text().replace(before, after))
            for command, *shown in map(str.splitlines, block.split("$ ")[1:]):
                done = subprocess.run(
                    ["sh", "-c", aliases + command], cwd=folder, env=environment, capture_output=True, text=True
                )
                assert outline(done.stdout.splitlines()) == outline(shown), done.stdout + done.stderr
                assert ("unsynced bytes of log" in done.stdout) == ("unsynced bytes of log" in "".join(shown))
