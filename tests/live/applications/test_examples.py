"""Each application in examples/ fails its own assertion with its bug, and is VALID with its fix."""

import shutil
from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench.systems.spec import SystemSpec
from faults.errors import UserError
from tests.docs import ASSERTIONS, ROOT, write_files
from tests.forked import run_pytest
from tests.marks import long_except, require_program

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor", "packet_drops")

EXAMPLES = ROOT / "examples"
WITHOUT_BUILD = sorted(ASSERTIONS.keys() - {"stalled_lease"})  # That one builds etcd.


def require(system: str) -> tuple[int, ...]:
    """Return the version of the system, or skip the test if it is not installed."""
    adapter = SystemSpec.parse(system).definition
    try:
        adapter.fetch(print)
    except UserError as error:
        pytest.skip(str(error))
    return tuple(int(part) for part in adapter.find_version().split(".") if part.isdigit())


def require_example(example: str) -> None:
    if example == "sentinel_failover":
        if require("redis") < (7,):
            pytest.skip("this needs Redis 7 or newer")
        require_program("node")
        if not (EXAMPLES / example / "node_modules").is_dir():
            pytest.skip(f"No module named ioredis; run: npm ci --prefix examples/{example}")
    elif example == "lost_reply":
        require("redis")
    elif example == "fenced_lock":
        require("zookeeper")


def results_of(folder: Path, *arguments: str) -> tuple[dict[str, tuple[str, str]], str]:
    """Run pytest. Return the verdict and the failure of each test by its name, and the output."""
    output = run_pytest(folder, "--junitxml=results.xml", *arguments).stdout
    results = {}
    for test in ElementTree.parse(folder / "results.xml").iter("testcase"):
        verdict = test.find("properties/property[@name='cluster_verdict']")
        assert verdict is not None, output
        failure = test.find("failure")
        message = "" if failure is None else failure.attrib["message"]
        results[test.attrib["name"]] = (verdict.attrib["value"], message)
    return results, output


@pytest.mark.parametrize("variant", ["bug", "fixed"])
@pytest.mark.parametrize("example", long_except({"lost_reply"}, WITHOUT_BUILD))
def test_the_bug_fails_and_the_fix_is_valid(example: str, variant: str, tmp_path: Path) -> None:
    require_example(example)
    shutil.copytree(EXAMPLES / example, tmp_path, dirs_exist_ok=True)

    results, output = results_of(tmp_path, "-k", f"[{variant}]")

    ((verdict, failure),) = results.values()
    if variant == "bug":
        assert verdict == "FAILED", output
        assert failure.startswith(f"AssertionError: {ASSERTIONS[example]}"), output
    else:
        assert verdict == "VALID", output
        assert failure == ""


@pytest.mark.long
def test_the_steps_of_the_guide_pass_until_they_reach_the_bug(tmp_path: Path) -> None:
    require_example("sentinel_failover")
    shutil.copytree(EXAMPLES / "sentinel_failover/node_modules", tmp_path / "node_modules")
    shutil.copy(EXAMPLES / "sentinel_failover/counter.js", tmp_path)
    write_files("docs/tutorials/your-application.md", tmp_path)

    results, output = results_of(tmp_path, "failover_test.py", "driver_test.py")

    verdict, failure = results.pop("test_the_counter_follows_a_failover")
    assert verdict == "FAILED", output
    assert ASSERTIONS["sentinel_failover"] in failure, output
    assert set(results.values()) == {("VALID", "")}, output
