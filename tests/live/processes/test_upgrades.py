"""An upgrade counts only if the node then runs another program, environment or file."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from bench.cluster.cluster import Cluster
from bench.core.verdict import CheckResult, Verdict
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

SERVER = """
import socket, sys
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    server.accept()[0].close()
"""
PYTHON = f"exec '{sys.executable}' -S"
RUN_OLD, RUN_BESIDE = f'{PYTHON} old/server.py "$@"', f'{PYTHON} "$(dirname "$0")/server.py" "$@"'
SAME = "the same program, environment and files as before"


def upgrade(folder: Path, config: str, versions: tuple[str, str], *, restarts: bool = True) -> CheckResult:
    """Upgrade a node, and return the result on whether the faults hit."""

    def scenario(cluster: Cluster) -> None:
        cluster.set_version("n1")
        if restarts:
            cluster.restart("n1")

    (system := folder / "db.toml").write_text(config)
    names = ",".join(f"{system}@{version}" for version in versions)
    run = run_test(scenario, folder / "runs", system=names, nodes=1)
    return next(result for result in run.results if result.check == "faults_hit")


@pytest.fixture
def releases(tmp_path: Path) -> tuple[str, str]:
    for name in "old", "new":
        (tmp_path / name).mkdir()
        (tmp_path / name / "server.py").write_text(f"{SERVER}# {name}")
    return str(tmp_path / "old"), str(tmp_path / "new")


@pytest.mark.parametrize(
    ("command", "scripts", "verdict"),
    [
        pytest.param("./db", {"db": RUN_OLD, "new/db": RUN_BESIDE}, Verdict.UNKNOWN, id="fixed path"),
        pytest.param("db", {"old/db": RUN_OLD, "new/db": RUN_OLD}, Verdict.UNKNOWN, id="wrapper of the old"),
        pytest.param("db", {"old/db": RUN_BESIDE, "new/db": RUN_BESIDE}, Verdict.VALID, id="wrapper of the new"),
        pytest.param(
            "./run",
            {"run": 'exec db "$@"', "old/db": RUN_BESIDE, "new/db": RUN_BESIDE},
            Verdict.VALID,
            id="wrapper that uses PATH",
        ),
    ],
)
def test_the_program_behind_a_script_counts(
    command: str, scripts: dict[str, str], verdict: Verdict, releases: tuple[str, str], tmp_path: Path
) -> None:
    for name, script in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o700)
    result = upgrade(tmp_path, f'command = "{command} {{client.port}}"', releases)
    assert result.verdict is verdict, result.reason
    assert (SAME in result.reason) == (verdict is Verdict.UNKNOWN)


@pytest.mark.parametrize("is_link", [True, False])
def test_a_link_or_copy_is_no_new_version(is_link: bool, releases: tuple[str, str], tmp_path: Path) -> None:
    old, new = (Path(release, "server.py") for release in releases)
    new.unlink()
    if is_link:
        new.symlink_to(old)
    else:
        new.write_text(old.read_text())
    result = upgrade(tmp_path, 'command = "{python} -S {release}/server.py {client.port}"', releases)
    assert result.verdict is Verdict.UNKNOWN
    assert SAME in result.reason


OPTION = 'command = "{python} -S old/server.py {client.port}"\noptions = { v = "1" }\n'


@pytest.mark.usefixtures("releases")
@pytest.mark.parametrize(
    ("versions", "content"),
    [
        (("v=1", "v=2"), "format 2"),
        (("node-config=old", "node-config=new"), "format 1\nnew\n"),
        (("node-config=old", "v=2"), "format 2\nold\n"),
    ],
)
def test_files_follow_the_version(versions: tuple[str, str], content: str, tmp_path: Path) -> None:
    result = upgrade(tmp_path, OPTION + 'files = { conf = "format {v}" }', versions)
    assert result.verdict is Verdict.VALID, result.reason
    assert [file.read_text() for file in (tmp_path / "runs").rglob("conf")] == [content]


@pytest.mark.usefixtures("releases")
@pytest.mark.parametrize(("restarts", "words"), [(True, SAME), (False, "n1 never changed to")])
def test_an_option_that_reaches_no_node_is_no_upgrade(restarts: bool, words: str, tmp_path: Path) -> None:
    result = upgrade(tmp_path, OPTION, ("v=1", "v=2"), restarts=restarts)
    assert result.verdict is Verdict.UNKNOWN
    assert words in result.reason
