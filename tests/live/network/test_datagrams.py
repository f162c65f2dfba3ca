"""Packet loss, on nodes that have the same ports at their own loopback addresses."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.cluster.cluster import Cluster
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.kinds import PacketLoss
from tests.live.clusters import TOYS
from tests.runs import run_test

GOSSIP = f"""
command = "{{python}} -S '{TOYS / "gossip.py"}' {{client}} {{peer}} {{peers...}} %s"
ports = {{ client = "clients", peer = "peers over udp" }}
fixed_ports = {{ client = 8080, peer = 7946 }}
put = {{ path = "/{{key}}", body = "{{value}}" }}
get = {{ path = "/{{key}}" }}
"""


def lose_an_update(cluster: Cluster) -> None:
    with cluster.inject(PacketLoss(sources=("n1",), targets=("n2",), loss=1.0)):
        assert cluster.client("n1").put("a", "value").ok
        cluster.wait_until(lambda: cluster.client("n3").get("a").value, "n3 has the write")
    cluster.wait_until(lambda: cluster.client("n2").get("a").value, "n2 has the write", timeout_s=3)


@pytest.mark.usefixtures("toxiproxy", "interceptor")
@pytest.mark.parametrize(("arguments", "verdict"), [("--once", Verdict.INVALID), ("", Verdict.VALID)])
def test_packet_loss_finds_an_update_that_is_never_repeated(arguments: str, verdict: Verdict, tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text(GOSSIP % arguments)
    run = run_test(lose_an_update, tmp_path / "runs", system=str(tmp_path))
    assert run.verdict is verdict, explain(run.stored)
    assert verdict is Verdict.VALID or "n2 read no value" in run.decisive.reason


def test_a_fixed_port_must_be_a_port_of_the_nodes(tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text(GOSSIP.replace("peer = 7946", "serf = 7946") % "")
    with pytest.raises(UserError, match=r"system\.toml:4: .*no node has a port `serf`"):
        _ = SystemSpec.parse(str(tmp_path)).definition
