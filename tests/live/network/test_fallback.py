"""Where pidfd_getfd is forbidden, the bench works with toxics, and each result says so."""

import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import forked
from tests.docs import ROOT
from tests.live.network import without_pidfd_getfd
from tests.live.terminal import Terminal, terminal_in
from tests.marks import long_except

pytestmark = pytest.mark.usefixtures("interceptor")  # It shows that this machine takes seccomp filters.

REASON = "pidfd_getfd is not available"
NOTE = f"cuts work here by stalling the proxy, and no fault drops packets: {REASON}"
USERS_TESTS = """
import pytest
from bench.api import peer_links

def test_cut(cluster):
    old = cluster.put("greeting", "hello")
    with cluster.network.isolated(old):
        cluster.put("greeting", "bye", among=cluster.others(old))
        assert cluster.client(old).get("greeting").value == "hello"

@pytest.mark.cluster(nodes=2)
def test_strand(cluster):
    with cluster.network.stranded(peer_links(cluster.nodes)):
        pass
"""


@pytest.fixture
def terminal(tmp_path: Path, toxiproxy: Path) -> Iterator[Terminal]:
    with terminal_in(tmp_path, toxiproxy) as terminal:
        yield terminal


def output_of(done: subprocess.CompletedProcess[str], status: int = 0) -> str:
    """Return the output of a command that must have this exit status, as one line."""
    output = done.stdout + done.stderr
    assert done.returncode == status, output
    return " ".join(output.split())


def restricted(terminal: Terminal, command: str) -> str:
    """Run ``python -m COMMAND`` under the filter, and return its output."""
    arguments = ["-m", without_pidfd_getfd.__name__, *shlex.split(command)]
    environment = terminal.environment | {
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "GITHUB_STEP_SUMMARY": "",
    }
    return output_of(forked.run_python(*arguments, cwd=terminal.folder, env=environment))


def test_doctor_names_the_fallback_and_its_remedy(terminal: Terminal) -> None:
    output = restricted(terminal, "bench doctor --system konsul")
    assert NOTE in output
    assert "--cap-add SYS_PTRACE" in output


@pytest.mark.usefixtures("packet_drops")
def test_doctor_names_no_fallback_without_the_filter(terminal: Terminal) -> None:
    assert "cuts and power losses drop packets" in output_of(terminal.run("doctor", "--system", "konsul"))


def test_a_cluster_of_up_takes_every_fault_but_strand(terminal: Terminal) -> None:
    assert NOTE in restricted(terminal, "bench up 3 --detach --profile low-latency")
    assert REASON in output_of(terminal.run("strand", "n1"), 2)
    for command in ("reset n1", "isolate leader", "heal", "power-loss n2", "restart n2"):
        terminal.succeed(*command.split())
        terminal.succeed("put", "after", command)
    assert NOTE in output_of(terminal.run("check"))
    assert NOTE in output_of(terminal.run("down"))


def test_pytest_passes_a_cut_with_a_warning_and_skips_a_strand(terminal: Terminal) -> None:
    (terminal.folder / "test_mine.py").write_text(USERS_TESTS)
    output = restricted(terminal, "pytest -q -rs -p bench.pytest_plugin --cluster-runs runs test_mine.py")
    assert "1 passed, 1 skipped" in output
    assert NOTE in output
    assert REASON in output.partition("short test summary")[2]
    (folder,) = terminal.folder.glob("runs/test_cut/*")
    assert NOTE in output_of(terminal.run("show", str(folder)))
    assert NOTE in output_of(terminal.run("check", str(folder)))


@pytest.mark.parametrize("name", long_except({"split_brain"}, ["three_nodes", "kill_leader", "split_brain"]))
def test_a_main_scenario_passes(name: str, terminal: Terminal) -> None:
    command = f"pytest -p bench.pytest_plugin --pyargs raft_bench.scenarios.test_basics::test_{name}"
    assert NOTE in restricted(terminal, f"{command} -W error:UNKNOWN")
