"""Each example gives the result that its README states, with the commands of that README."""

import json
import re
import shlex
from pathlib import Path

import pytest

from bench.systems.config.definition import load
from bench.systems.config.releases import search_path
from bench.systems.spec import SystemSpec
from tests.acceptance.checkout import Checkout, PytestResult, Record, install, shell_commands
from tests.docs import ASSERTIONS, PAGES, ROOT, apply_diff, write_files

EXAMPLES = ROOT / "examples"
TUTORIAL = "docs/tutorials/your-application.md"
PASSED = PytestResult("VALID")
LIBRARIES = sorted({page.parent.name for page in EXAMPLES.glob("*/README.md")} - {"memberlist"})
ETCD_CLIENTS = sorted(config.parent.name for config in EXAMPLES.glob("*/etcd.toml"))
DATABASES = {"sentinel_failover": "redis", "lost_reply": "redis", "fenced_lock": "zookeeper"}
"""The system of each application whose test names no version, and therefore installs nothing."""
ONE_CASE = "--rounds long_partition --seeds 1 --nodes 3 --no-shrink"


def test_every_example_is_covered() -> None:
    folders = {folder.name for folder in EXAMPLES.glob("[a-z]*") if folder.is_dir()}
    assert folders == {*LIBRARIES, *ETCD_CLIENTS, *ASSERTIONS, "memberlist"}


@pytest.mark.parametrize("example", LIBRARIES)
def test_a_library_passes(example: str, tmp_path: Path, record_property: Record) -> None:
    checkout = Checkout(tmp_path)
    (command,) = checkout.follow(f"examples/{example}/README.md")
    results = checkout.run_pytest(command)
    record_property("result", f"{results.count(PASSED)} of {len(results)} VALID")
    assert set(results) == {PASSED}


@pytest.mark.parametrize(("position", "expected"), [(0, "OUTAGE"), (1, "VALID")], ids=["bug", "fixed"])
def test_memberlist_stays_split_unless_it_rejoins(
    position: int, expected: str, tmp_path: Path, record_property: Record
) -> None:
    checkout = Checkout(tmp_path)
    search = checkout.follow("examples/memberlist/README.md")[position]
    shortened = re.sub(r"--for \w+", ONE_CASE, search)
    verdict = json.loads(checkout.run(f"{shortened} --json").stdout)["search"]["verdict"]
    record_property("result", verdict)
    assert verdict == expected


@pytest.mark.parametrize("example", ASSERTIONS)
def test_an_application_fails_until_it_is_fixed(example: str, tmp_path: Path, record_property: Record) -> None:
    checkout = Checkout(tmp_path)
    if example in DATABASES:
        install(DATABASES[example])
    if (EXAMPLES / example / "package.json").exists():
        checkout.build(f"cd examples/{example} && npm ci")
    (command,) = shell_commands("examples/README.md")
    bug, fixed = checkout.run_pytest(command.replace("lost_reply", example))
    record_property("result", f"{bug.verdict}; fixed: {fixed.verdict}")
    assert bug.verdict == "FAILED"
    assert bug.problem.startswith(f"AssertionError: {ASSERTIONS[example]}")
    assert fixed == PASSED


@pytest.mark.parametrize("example", ETCD_CLIENTS)
def test_a_client_of_etcd_passes(example: str, tmp_path: Path, record_property: Record) -> None:
    etcd = load(SystemSpec.parse("etcd@3.4.16"))  # This package also has etcdctl.
    etcd.fetch(print)
    path = shlex.quote(search_path(etcd.release.fields))
    scenario = "--pyargs raft_bench.scenarios.test_basics -k three_nodes"
    command = f"PATH=$PATH:{path} pytest {scenario} --cluster-system examples/{example}/etcd.toml"
    (result,) = Checkout(tmp_path).run_pytest(command)
    record_property("result", result.verdict)
    assert result == PASSED


def test_the_tutorials_pool_hangs_until_it_has_a_timeout(tmp_path: Path, record_property: Record) -> None:
    checkout = Checkout(tmp_path)
    write_files(TUTORIAL, tmp_path)
    test = tmp_path / "pool_test.py"
    (bug,) = checkout.run_pytest(f"pytest -n0 {test.name}")
    (fix,) = re.findall(r"(?s)```diff\n(.*?)```", PAGES[TUTORIAL])
    apply_diff(fix, test)
    (fixed,) = checkout.run_pytest(f"pytest -n0 {test.name}")
    record_property("result", f"{bug.verdict}; fixed: {fixed.verdict}")
    assert bug.verdict == "FAILED"
    assert "Timeout" in bug.problem
    assert fixed == PASSED


def test_the_tutorials_web_server_passes(tmp_path: Path, record_property: Record) -> None:
    write_files(TUTORIAL, tmp_path)
    results = Checkout(tmp_path).run_pytest("pytest -n0 web_test.py program_test.py")
    record_property("result", f"{results.count(PASSED)} of {len(results)} VALID")
    assert results == [PASSED, PASSED]
