"""`--keep` stops at a failure with its faults active, and shows where the nodes are stuck."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docs import PAGES, ROOT, apply_diff, write_files
from tests.live.terminal import Terminal, final_output, terminal_in, wait_for_output

pytestmark = pytest.mark.usefixtures("interceptor", "packet_drops")

TUTORIAL = "docs/tutorials/outage.md"
PYTEST = ("pytest", "-p", "bench.pytest_plugin", "--cluster-timeout-scale=0.3")
IS_KEPT = "records nothing from here on"
CASE = {
    "version": 3,
    "system": "quorumdb.toml",
    "workload": "plain",
    "body": {"kind": "rounds", "rounds": [{"name": "long_cut", "seed": 1}]},
}


def diffs() -> list[str]:
    return re.findall(r"(?s)```diff\n(.*?)```", PAGES[TUTORIAL])


@pytest.fixture
def terminal(tmp_path: Path, toxiproxy: Path) -> Iterator[Terminal]:
    """A terminal in the tutorial's folder, whose store has the bug."""
    shutil.copytree(ROOT / "docs/tutorials/quorumdb", tmp_path, dirs_exist_ok=True)
    write_files(TUTORIAL, tmp_path)
    apply_diff(diffs()[0], tmp_path / "quorumdb.py")
    (tmp_path / "stuck.case.json").write_text(json.dumps(CASE))
    with terminal_in(tmp_path, toxiproxy) as opened:
        yield opened


def assert_is_stuck(output: str, terminal: Terminal) -> None:
    assert "OUTAGE" in output
    # The cut can come before a request or before its response.
    stuck = r"threads? on n\d.*: merge_on_peer \(quorumdb.py:\d+\), in HTTPConnection.(request|getresponse)"
    assert re.search(stuck, output), output
    assert "cut (blackhole)" in terminal.status()["links"].values()
    assert "merge_on_peer" in terminal.run("stacks").stdout


def test_the_tutorial_keeps_its_outage_and_shows_the_stuck_line(terminal: Terminal) -> None:
    test = terminal.start(*PYTEST, "--cluster-keep", "test_outage.py")
    output = wait_for_output(test, IS_KEPT)
    assert_is_stuck(output, terminal)
    for row in terminal.status()["nodes"]:
        assert re.search(rf"attach: .* {row['pid']}\n", output)
    assert terminal.run("heal").stdout.startswith("healed: ")
    assert terminal.run("logs", "n1").returncode == terminal.run("down").returncode == 0
    rest = final_output(test).partition(IS_KEPT)[2]
    assert "1 failed" in rest
    assert "that a healthy node does not have" in rest
    logs = terminal.run("logs", "--run", "last", "--calls", "n1").stdout
    assert re.search(r"recovered 0 keys\n(.*CALL .*\n)+.*FAULT +n3 lost the links", logs), logs


@pytest.mark.long
def test_the_tutorials_fix_passes_and_keeps_nothing(terminal: Terminal) -> None:
    apply_diff(diffs()[1], terminal.folder / "quorumdb.py")
    output = final_output(terminal.start(*PYTEST, "--cluster-keep", "test_outage.py"))
    assert "1 passed in" in output, output


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        ("bench", "replay", "stuck.case.json", "--system", "quorumdb.toml", "--timeout-scale", "0.3", "--keep"),
        (*PYTEST, "--cluster-system=quorumdb.toml", "--cluster-keep", "stuck.case.json"),
    ],
)
def test_a_case_is_kept_while_its_nodes_are_stuck(command: tuple[str, ...], terminal: Terminal) -> None:
    replay = terminal.start(*command)
    assert_is_stuck(wait_for_output(replay, IS_KEPT), terminal)
    terminal.run("down")
    assert replay.wait() in (1, 3), final_output(replay)


def test_a_config_can_name_its_own_way_to_get_stacks(terminal: Terminal) -> None:
    (terminal.folder / "dump.txt").write_text("thread 1\n  wait_for_peer (peer.c:7)\n")
    config = terminal.folder / "quorumdb.toml"
    config.write_text(f'stacks = {{ command = "cat {terminal.folder}/dump.txt" }}\n{config.read_text()}')
    terminal.up(f"2 --system {config}")
    (file,) = re.findall("all threads: (.*)", terminal.run("stacks", "n1").stdout)
    assert "wait_for_peer (peer.c:7)" in Path(file).read_text()


@pytest.mark.long
def test_without_keep_the_report_has_the_stacks_too(terminal: Terminal) -> None:
    output = final_output(terminal.start(*PYTEST, "test_outage.py"))
    assert ": merge_on_peer (quorumdb.py:" in output, output
    assert list(terminal.folder.glob("runs/*/*/nodes/n1/stacks-*-outage.txt"))


def test_at_the_prompt_of_pdb_the_nodes_run_and_the_faults_are_active(terminal: Terminal) -> None:
    (terminal.folder / "test_prompt.py").write_text(
        "def test_it(cluster):\n"
        "    cluster.put('x', '1')\n"
        "    with cluster.network.isolated('follower'):\n"
        "        assert cluster.read_newest('x') == '2'\n"
    )
    commands = "p cluster.read_newest('x'), len(cluster.injector.active())\ncontinue\n"
    output = final_output(terminal.start(*PYTEST, "--pdb", "--cluster-keep", "test_prompt.py", input=commands))
    assert "(Pdb) ('1', 1)" in output, output
    assert re.search(r"= 1 failed in ", output), output
    assert list(terminal.folder.glob("runs/*/*/report.html"))
