"""Pytest's colour for tests that use a real driver beside the bench's client."""

import re
from pathlib import Path

import pytest

from tests.forked import run_pytest
from tests.live.databases import require

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor", "packet_drops")

PREAMBLE = """
import pytest
from redis import Redis
from bench.api import UserError

pytestmark = pytest.mark.cluster(system="redis@timers=short")
"""
CORRECT = """
@pytest.fixture
def cluster(shared_cluster):
    return shared_cluster

@pytest.fixture
def node(cluster):
    return cluster.wait_for_leader()

@pytest.fixture
def db(cluster, node):
    return Redis(*cluster.client_address(node), retry=None)

def test_increment(cluster, db):
    cluster.share_keys("visits")
    cluster.put("visits", "0")
    assert db.incr("visits") == 1

def test_recorded_increment(cluster, db, node):
    cluster.put("clicks", "0")
    with cluster.record("incr", "clicks", node=node) as operation:
        operation.result = db.incr("clicks")

def test_a_number_as_the_value(cluster, node):
    with pytest.raises(UserError, match="value"), cluster.record("put", "visits", 5, node=node):
        pytest.fail("the block has run")

def test_set_if_absent(cluster, db, node):
    for name in "alice", "bob":
        with cluster.record("put", "lock", name, node=node) as operation:
            operation.result = db.set("lock", name, nx=True)
            if not operation.result:
                operation.fail("taken")

def test_a_lock_that_expires(cluster, db, node):
    cluster.share_keys("lease")
    with cluster.record("put", "lease", "alice", node=node):
        db.set("lease", "alice", px=50)
    cluster.wait_until(lambda: cluster.read_newest("lease") is None, "it has expired")

def test_a_string_becomes_a_list(cluster, db):
    cluster.share_keys("jobs")
    cluster.put("jobs", "none")
    db.delete("jobs")
    db.rpush("jobs", "first")
"""
LOSS = """
def test_a_write_survives_a_failover(cluster):
    old = cluster.wait_for_leader()
    Redis(*cluster.client_address(old)).flushall()
    cluster.put("price", "10")
    with cluster.network.isolated(old):
        assert cluster.client(old).put("price", "12").ok
        db = Redis(*cluster.client_address(cluster.wait_for_leader(other_than=old)))
        {onlooker}
"""


def run(tests: str, folder: Path) -> str:
    require("redis")
    (folder / "test_it.py").write_text(PREAMBLE + tests)
    return run_pytest(folder).stdout


def test_correct_tests_pass_without_a_warning(tmp_path: Path) -> None:
    output = run(CORRECT, tmp_path)
    assert re.search(r"^6 passed in", output, re.MULTILINE), output


@pytest.mark.long
@pytest.mark.parametrize(
    ("onlooker", "verdict"),
    [
        ("cluster.share_keys(); db.incr('visits')", "INVALID"),
        ("db.incr('visits')", "ERROR"),
    ],
)
def test_a_lost_write_fails_in_spite_of_another_client(onlooker: str, verdict: str, tmp_path: Path) -> None:
    output = run(LOSS.format(onlooker=onlooker), tmp_path)
    assert "1 failed" in output
    assert re.search(rf"^{verdict} \w+: lost write: ", output, re.MULTILINE), output
