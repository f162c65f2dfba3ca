"""The modules that a user's first cluster test loads. Each one delays every run of pytest."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from bench.systems.spec import SystemSpec
from faults.errors import UserError

ROOT = Path(__file__).parents[3]
UNNEEDED = {"bench.backends.simulated", "node", "flask", "jinja2", "networkx", "rich"}
TEST = """
import pytest

@pytest.mark.cluster(nodes=1, system="etcd")
def test_write(cluster):
    cluster.put("price", "10")
"""


@pytest.mark.usefixtures("toxiproxy")
def test_a_passing_test_of_etcd_imports_nothing_unneeded_in_any_process(tmp_path: Path) -> None:
    try:
        SystemSpec.parse("etcd").definition.fetch(lambda _: None)
    except UserError as error:
        pytest.skip(str(error))
    (tmp_path / "test_first.py").write_text(TEST)
    # The forkserver inherits -X, and the supervisors are its forks.
    argv = [sys.executable, "-X", "importtime", "-m", "pytest", "-s", "-p", "bench.pytest_plugin"]
    env = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    env.pop("BENCH_RUNS", None)  # A stored run gets a report.
    result = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert "1 passed" in result.stdout
    imported = re.findall(r"(?m)^import time:.*\| +(\S+)$", result.stderr)
    assert imported.count("faults.processes.supervisor") == 2, "both pytest and the forkserver list their imports"
    assert not UNNEEDED.intersection(imported)
