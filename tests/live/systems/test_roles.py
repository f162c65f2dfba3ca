"""System configs whose nodes have roles."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from bench.backends.live.backend import LiveCluster
from bench.cluster.cluster import Cluster
from bench.cluster.recovery.convergence import differing_views
from bench.core.analysis import views
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.kinds import PowerLoss
from tests.live.clusters import TOYS
from tests.runs import run_test

REGISTER = TOYS / "register.py"
ROLES = """
client = "client.py"
files.peers = "{role} {members:witness} {each server:{node}} {each:{role}}"

[roles.server]
count = 2
command = "{python} -S -m http.server -b 127.0.0.1 {client.port}"

[roles.witness]
count = 1
clients = false
command = "{python} -S -m http.server -b 127.0.0.1 {vote.port}"
ports = { vote = "peers" }
each = "{node}/{vote.host}"
"""
CLIENT = """
values = {}
def connect(host, port, timeout_s, fields): return fields
def put(db, key, value): values[key] = value
def get(db, key, linearizable): return values.get(key)
def leader(db): return "n1" if db["role"] == "server" else 1 / 0
"""


def describe(folder: Path, text: str = ROLES, client: str = CLIENT) -> str:
    (folder / "system.toml").write_text(text)
    (folder / "client.py").write_text(client)
    return str(folder)


@pytest.mark.usefixtures("toxiproxy")
def test_each_role_runs_its_own_command_and_only_servers_get_clients(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with cluster.run_clients():
            assert cluster.kill("witness") == "n3"
            cluster.wait_for_writes(6)

    run = run_test(scenario, tmp_path / "runs", system=describe(tmp_path), nodes=2)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert {operation.node for operation in run.stored.evidence().history} == {"n1", "n2"}
    assert (run.folder / "nodes/n2/peers").read_text() == "server n3/127.0.0.1 n1\nn2 server\nserver\nwitness"


REPORTS_FROM_FILES = """
from pathlib import Path
def reported(db, name, default):
    file = Path(db["folder"], name)
    return eval(file.read_text()) if file.exists() else default
def leader(db): return reported(db, "leader", "n1")
def advertised_leader(db): return reported(db, "advertised_leader", "n1" if db["role"] == "witness" else None)
"""
WRONG_REPORTS = [
    ("n3", "advertised_leader", "'n2'", "but n3 directs clients to n2"),
    ("n3", "advertised_leader", "open('missing')", "but n3 directs clients to no node (client.py:"),
    ("n1", "advertised_leader", "'127.0.0.1:9'", "but n1 directs clients to 127.0.0.1:9"),
    ("n2", "leader", "'127.0.0.1:9'", "n2 names 127.0.0.1:9"),
    ("n2", "leader", "0", "n2 names no leader"),
]


@pytest.mark.usefixtures("toxiproxy")
def test_a_wrong_leader_in_any_role_splits_the_views_and_is_shown_as_reported(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster, LiveCluster)
        draft = tmp_path / "draft"
        for node, action, result, disagreement in WRONG_REPORTS:
            file = cluster.backend.processes.plans[node].folder / action
            draft.write_text(result)
            draft.rename(file)  # A poll must not see an empty file.
            cluster.wait_until(partial(is_shown, cluster, disagreement), disagreement)
            assert cluster.leads("n1")
            file.unlink()

    def is_shown(cluster: Cluster, disagreement: str) -> bool:
        return disagreement in views.summary(differing_views(cluster.backend))

    run = run_test(scenario, tmp_path / "runs", system=describe(tmp_path, client=CLIENT + REPORTS_FROM_FILES))
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.usefixtures("toxiproxy")
def test_a_role_without_clients_does_not_count_as_following_an_old_primary_that_returns(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster, LiveCluster)
        promotion = cluster.backend.processes.plans["n2"].folder / "promoted"
        cluster.kill("n1")
        promotion.touch()
        cluster.wait_for_leader(other_than="n1")
        cluster.start("n1")
        leader = cluster.wait_for_leader()
        promotion.unlink()
        assert leader == "n2"

    client = 'import os\ndef leader(db): return db["node"] == "n1" or os.path.exists(db["folder"] + "/promoted")'
    run = run_test(scenario, tmp_path / "runs", system=describe(tmp_path, client=CLIENT + client))
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_a_size_that_contradicts_the_roles_is_refused_with_their_line(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"system\.toml:5: the roles have 3 nodes, not 5"):
        SystemSpec.parse(describe(tmp_path)).definition.check_size(5)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("{members:witness}", "{members:judge}", r"system\.toml:3: .*no role `judge`; there are server, witness"),
        ("{each server:", "{each judge:", r"system\.toml:3: .*no role `judge`"),
        ('command = "{python} -S -m http.server -b 127.0.0.1 {vote.port}"', "", "there is no `command`"),
        ('client = "client.py"', 'client = "client.py"\nnodes = 6', r"system\.toml:3: .*roles have 3 nodes, not 6"),
        ("count = 2", "count = 9", "at most 9 nodes"),
    ],
)
def test_a_mistake_in_the_roles_is_refused(old: str, new: str, message: str, tmp_path: Path) -> None:
    with pytest.raises(UserError, match=message):
        _ = SystemSpec.parse(describe(tmp_path, ROLES.replace(old, new))).definition


@pytest.mark.usefixtures("toxiproxy", "interceptor")
@pytest.mark.parametrize(("data", "verdict"), [("{data}", Verdict.VALID), ("{folder}", Verdict.UNKNOWN)])
def test_a_power_loss_needs_data_in_one_role(data: str, verdict: Verdict, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.wait_until(lambda: cluster.client("n1").put("x", "kept").ok, "a write")
        cluster.injector.begin(PowerLoss(("n1", "n3")))

    config = f"""
        put = {{ path = "/{{key}}", body = "{{value}}" }}
        get = {{ path = "/{{key}}" }}
        [roles.store]
        count = 2
        command = "{{python}} '{REGISTER}' {{client}} {{peer}} {{peers:store}} {data} 2"
        [roles.stateless]
        count = 1
        clients = false
        command = "{{python}} -S -m http.server -b 127.0.0.1 {{client.port}}"
    """
    run = run_test(scenario, tmp_path / "runs", system=describe(tmp_path, config), nodes=2)
    assert run.verdict is verdict, explain(run.stored)
    assert ("n3 had no file" if verdict is Verdict.VALID else "found no file") in str(run.stored.results())


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize(("field", "leader"), [("{n}", "n1"), ("{ordinal}", "n2")])
def test_a_leader_may_be_reported_by_the_number_that_it_got(field: str, leader: str, tmp_path: Path) -> None:
    reported = []

    def scenario(cluster: Cluster) -> None:
        reported.append(cluster.wait_until(lambda: cluster.status("n1"), "n1 responds").leader)

    system = describe(tmp_path, f'files.id = "{field}"{ROLES}', f"{CLIENT}def leader(db): return 1")
    run_test(scenario, tmp_path / "runs", system=system)
    assert reported == [leader]
