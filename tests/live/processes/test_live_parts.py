"""The parts of `bench.backends.live`, each without a cluster: one process or none, and no `LiveBackend`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from bench.backends.live.disks import LiveDisks
from bench.backends.live.external_clients import ExternalClients
from bench.backends.live.joins import JoinManager
from bench.backends.live.links import LiveLinks
from bench.backends.live.node import LiveNode
from bench.backends.live.ports import Ports
from bench.backends.live.processes import MAX_RESTARTS, LiveProcesses
from bench.backends.live.state import LiveState
from bench.backends.live.triggers import Triggers
from bench.backends.live.waiting import wait_until
from bench.cluster.backend.protocol import Watch
from bench.cluster.backend.state import Lifecycle
from bench.core.errors import NodeCrashedError
from bench.core.secrets import Secrets
from bench.core.timeline import Exited, FileDamaged, Killed, Started, Triggered, UntrackedSyscall, select
from bench.systems.protocol import NodePlan
from faults.active import ActiveFaults
from faults.errors import UserError
from faults.kinds import Trigger
from faults.kinds.mechanisms import Hits
from faults.links import UP, Link, LinkState, Mode
from faults.nodes import HEALTHY, Damage
from tests.plans import plan

CONFIG = """
command = "sh -c 'test -e {folder}/fail && exit 7; exec sleep 600'"
ports = { client = "clients", peer = "peers", gossip = "peers over udp" }
"""


class OneNode:
    """The node n1 and the values that it needs. Its program exits with 7 once `fail` exists."""

    def __init__(self, folder: Path, ports: Ports) -> None:
        (folder / "system.toml").write_text(CONFIG)
        (own := folder / "nodes" / "n1").mkdir(parents=True)
        recording = MagicMock(zero_s=0.0, log=folder / "log", secrets=Secrets())
        self.state = LiveState(plan(1, system=str(folder)), recording, needs=(), left_out=())
        self.state.lifecycle = Lifecycle.READY
        self.timeline = self.state.timeline
        self.fail = own / "fail"
        self.faults = ActiveFaults(["n1"], HEALTHY, lambda _: None)
        at = {name: ports.first_free(20_000) for name in ("client", "peer", "gossip")}
        layout = NodePlan("n1", at["client"], at["client"], at["client"], at["peer"], own, own / "trace", 0.0, {}, at)
        self.node = LiveNode(layout, self.state, self.faults, lambda: None)
        self.nodes = {"n1": self.node}

    def processes(self) -> LiveProcesses:
        joins = JoinManager(self.state, joins_before_start=False)
        links = MagicMock(datagram_filters=lambda _: {})
        processes = LiveProcesses(self.state, self.nodes, {}, links, joins)
        processes.opened(before_start=MagicMock())  # The fixture kills the node.
        return processes


@pytest.fixture
def one(tmp_path: Path, ports: Ports, interceptor: None) -> Iterator[OneNode]:
    yield (one := OneNode(tmp_path, ports))
    one.node.kill_or_reap()
    one.node.synced.close()
    one.state.log.close()


def test_a_node_returns_its_own_exit_but_not_a_kill(one: OneNode) -> None:
    one.node.start({"n1": one.node.plan}, bootstrap=True)
    assert one.node.kill_or_reap() is None
    one.fail.touch()
    one.node.start({"n1": one.node.plan}, bootstrap=True)
    wait_until(lambda: one.node.has_exited, "n1 exits")
    exited = one.node.kill_or_reap()
    assert exited is not None
    assert exited.exit_code == 7
    assert list(map(type, one.timeline)) == [Started, Killed, Started, Exited]


def test_a_crash_ends_a_wait_and_its_node_stays_down(one: OneNode) -> None:
    one.fail.touch()
    (processes := one.processes()).start("n1")
    with pytest.raises(NodeCrashedError, match="n1 exited with status 7 while waiting until: never"):
        wait_until(lambda: processes.poll(lambda: False, "never"), "the crash")
    assert processes.reap() == ["n1"]
    assert processes.starts["n1"] == 1


def test_a_supervised_node_that_keeps_crashing_gets_a_few_restarts(one: OneNode) -> None:
    one.fail.touch()
    with (processes := one.processes()).supervised():
        processes.start("n1")
        wait_until(processes.reap, "n1 stays down")
    assert len(list(select(one.timeline, Exited))) == 1 + MAX_RESTARTS


def test_disks_damage_restore_and_wipe_a_folder(one: OneNode) -> None:
    wiped, file = list[str](), one.node.plan.data / "log"
    disks = LiveDisks(one.state, one.nodes, wiped.append)
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(b"entries")
    disks.copy("n1")
    assert disks.damage("n1", Damage.FLIP, "*") == 1
    assert file.read_bytes() != b"entries"
    assert list(map(type, one.timeline)) == [FileDamaged]
    disks.restore("n1")
    assert file.read_bytes() == b"entries"
    disks.wipe("n1")
    assert not file.exists()
    assert wiped == ["n1"]


def test_wipe_records_the_data_that_it_leaves_behind_a_link(one: OneNode, tmp_path: Path) -> None:
    data = one.node.plan.data
    data.mkdir(exist_ok=True)
    (tmp_path / "mine").write_bytes(b"entries")
    (data / "log").symlink_to(tmp_path / "mine")
    LiveDisks(one.state, one.nodes, lambda node: None).wipe("n1")
    assert (tmp_path / "mine").read_bytes() == b"entries"
    assert list(map(type, one.timeline)) == [UntrackedSyscall]


def test_lost_files_are_only_those_in_the_nodes_folder(
    one: OneNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(one.state.system, "data_files", lambda node: {"snapshots": [*node.data.glob("snapshots/*")]})
    disks = LiveDisks(one.state, one.nodes, lambda node: None)
    plan = one.node.plan
    for folder in plan.data, plan.folder / "own", tmp_path / "mine":
        folder.mkdir(exist_ok=True)
        (folder / "1").touch()
    link = plan.data / "snapshots"
    link.symlink_to(plan.folder / "own")
    before = disks.state("n1")
    delete = disks.prepare_deletion("n1", "snapshots")
    delete()
    assert before.keys() - disks.state("n1").keys() == {link / "1"}
    link.unlink()
    link.symlink_to(tmp_path / "mine")
    for refused in delete, lambda: disks.prepare_deletion("n1", "snapshots"):
        with pytest.raises(ValueError, match="outside the node's folder"):
            refused()
    assert (tmp_path / "mine/1").exists()
    with pytest.raises(UserError, match="n1 has no files called manners; there are "):
        disks.prepare_deletion("n1", "manners")


def test_links_drop_and_count_datagrams_only_during_a_cut(one: OneNode) -> None:
    link = Link("n2", "n1")

    class LinksWithoutProxies(LiveLinks):
        faults = ActiveFaults([link], UP, lambda _: None)

    external = ExternalClients(one.state)
    links = LinksWithoutProxies(one.state, one.nodes, {}, external, Path("toxiproxy"))
    (drops,) = links.datagram_filters("n2").values()
    hits = links.count_hits([link], LinkState(loss=1.0))
    with links.faults.applied([link], LinkState(cut=Mode.BLACKHOLE)):
        assert drops()
    assert not drops()
    assert hits([link]) == Hits(1, "datagram")


def test_a_trigger_fires_once(one: OneNode) -> None:
    triggers, trigger, fired = Triggers(one.nodes, one.faults, one.timeline), Trigger(log="snapshot"), list[str]()
    with triggers.armed(Watch(trigger, lambda _, event: trigger.matches(event), fired.append)):
        for line in ("starting", "snapshot 1", "snapshot 2"):
            triggers.on_event("n1", line)
    assert fired == ["n1"]
    assert [it.what for it in select(one.timeline, Triggered)] == ["snapshot 1"]
