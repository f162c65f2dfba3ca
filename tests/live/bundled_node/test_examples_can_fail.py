"""Each test file that the README presents fails with the option that its docstring names."""

import re
import shutil
from pathlib import Path

import pytest

from tests.conftest import FIRST_FILES
from tests.forked import run_pytest
from tests.marks import long_except

FAILURES = {
    "test_three_nodes.py": ("single_leader", "election_requires_majority"),
    "test_kill_leader.py": ("takes_over", "did not start"),
    "test_split_brain.py": ("isolated_leader", "a leader without a majority acknowledged a write"),
    "test_latency.py": ("stable and high", "waiting until: clients make 15 more writes"),
}
"""For each file, one of its tests, and a part of that test's failure."""
FAIL_AT_ONCE = [file for file in FIRST_FILES if file.name != "test_latency.py"]
SHORTER_WAITS = """
from functools import partialmethod
from bench.cluster.waits import Waits
Waits.__init__ = partialmethod(Waits.__init__, default_timeout_s=8)
"""
"""One of the failures is a timeout. With the right profile, that wait takes about four seconds."""


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize("file", long_except(FAIL_AT_ONCE, FIRST_FILES), ids=lambda file: file.name)
def test_the_file_fails_for_a_seeded_bug_or_a_wrong_setting(file: Path, tmp_path: Path) -> None:
    (option,) = re.findall(r"To see a failure, add (--\S+ \w+)", file.read_text())
    test, failure = FAILURES[file.name]
    shutil.copy(file, tmp_path)
    (tmp_path / "conftest.py").write_text(SHORTER_WAITS)
    # On a busy machine, the tight profile would lose its leader before the test adds latency.
    scale = 2 if option.endswith("tight") else 0.5

    output = run_pytest(tmp_path, "-k", test, f"--cluster-timeout-scale={scale}", *option.split()).stdout

    assert output.splitlines()[-1].startswith("1 failed"), output
    assert failure in output, output
