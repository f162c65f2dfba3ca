"""A user's project with a failed test, for the tests of `--cluster-replay`."""

import linecache
import shlex
from pathlib import Path

import pytest

from bench.runs import store
from tests.unit.bench.pytest_plugin.sessions import PLUGIN

APP = """
import random
def is_right(cluster): return cluster.plan.seed != 0 and random.Random(cluster.plan.seed).random() >= {rate}
"""
FIXED = "def is_right(cluster): return True"
TEST = """
import app, pytest
@pytest.mark.cluster(nodes=1)
@pytest.mark.parametrize("key", ["a", "b"])
def test_it(cluster, key):
    cluster.put(key, "1")
    assert key == "a" or app.is_right(cluster)
"""


class Project:
    """A project with a flaky test, in which seed 0 always fails."""

    def __init__(self, pytester: pytest.Pytester) -> None:
        self.pytester = pytester
        self.write(app=APP.format(rate=0.5), test_it=TEST)

    def write(self, **modules: str) -> None:
        self.pytester.makepyfile(**modules)
        linecache.clearcache()

    def run(self, *options: str | Path) -> pytest.RunResult:
        return self.pytester.runpytest_inprocess(*PLUGIN, "-p", "no:cacheprovider", *options, no_reraise_ctrlc=True)

    def fail(self, *options: str) -> list[list[str]]:
        """Run the tests, and return the arguments of each printed replay command."""
        lines = self.run("--cluster-backend=simulated", *options).outlines
        return [shlex.split(line)[2:] for line in lines if line.startswith("replay: pytest --cluster-replay=")]

    def replay(self, *options: str | Path) -> tuple[int, str]:
        """Return the exit status and the answer."""
        result = self.run(*(options or ["--cluster-replay", "last"]))
        _, _, answer = result.stdout.str().rpartition("= replay =")
        return result.ret, answer.partition("\n")[2] or result.stderr.str()

    @property
    def first_run(self) -> Path:
        return store.runs_in(self.pytester.path / "runs").runs[-1].folder
