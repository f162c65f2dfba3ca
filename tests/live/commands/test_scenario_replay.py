"""`replay NAME` for a finding that is a pytest file."""

import json
import subprocess

import pytest

from bench import SKIP
from tests.forked import run_python
from tests.live.terminal import Terminal

REPLAY = """
from pathlib import Path
from bench.commands.main import main
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS, ThirdPartyBug

THIRD_PARTY_BUGS["mine"] = ThirdPartyBug(Path("mine/scenario.py").absolute(), "", "konsul")
main()
"""
FAILS_ONCE = """
import pathlib, pytest

@pytest.mark.cluster(nodes=1)
def test_it(cluster):
    cluster.put("x", "1")
    assert len(list(pathlib.Path("runs").glob("test_it/*"))) > 1
"""


def replay(terminal: Terminal, scenario: str, *options: str) -> subprocess.CompletedProcess[str]:
    (terminal.folder / "mine").mkdir()
    (terminal.folder / "mine/scenario.py").write_text(scenario)
    return run_python("-c", REPLAY, "replay", "mine", *options, cwd=terminal.folder, env=terminal.environment)


def test_each_attempt_counts_whatever_the_configuration_of_pytest(terminal: Terminal) -> None:
    (terminal.folder / "pytest.ini").write_text("[pytest]\naddopts = --collect-only")
    (terminal.folder / "conftest.py").write_text("raise SystemExit(0)")
    terminal.environment |= {"PYTEST_ADDOPTS": "--collect-only", "PYTEST_PLUGINS": "no_such_plugin"}
    done = replay(terminal, FAILS_ONCE, "--attempts=2", "--json")
    assert done.returncode == 1, done.stderr
    (result,) = json.loads(done.stdout)
    assert result["attempts"] == {"FAILED": 1, "VALID": 1}


@pytest.mark.parametrize(
    ("scenario", "reason"),
    [
        ("import no_such_library", "no_such_library"),
        ("def test_it(): pass", "pytest stored no run"),
        ("import pytest\ndef test_it(cluster_factory): cluster_factory(1); pytest.skip('not today')", "not today"),
    ],
    ids=["error", "no cluster", "skip"],
)
def test_a_scenario_that_has_tested_nothing_is_an_error(terminal: Terminal, scenario: str, reason: str) -> None:
    done = replay(terminal, scenario)
    assert done.returncode == SKIP
    assert reason in done.stderr.partition("bench: cannot replay mine on konsul: ")[2]
