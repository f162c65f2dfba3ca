"""The pure server, driven through `step` and `saved`."""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

import msgspec
import pytest

from node.client_requests import (
    ERROR_CODES,
    REFUSALS,
    AddServer,
    ClientResponse,
    Consistency,
    MakeSnapshot,
    Read,
    RemoveServer,
    TransferLeadership,
    Write,
)
from node.errors import ChangeTimeoutError, LeadershipLostError, NothingToSnapshotError, StoppingError
from node.machine.kv import Command, Decision, Result, SetKey
from node.machine.state_machine import StateMachine
from node.peers import Origin
from node.raft import (
    AppendEntries,
    Configuration,
    Effects,
    Entry,
    EntryKind,
    FlowLimits,
    HardState,
    Heartbeat,
    HeartbeatResponse,
    Log,
    NotLeaderError,
    Raft,
    RequestVote,
    RequestVoteResponse,
    Role,
    Snapshot,
    SnapshotMeta,
    TimeoutNow,
    Timing,
    TransferInProgressError,
)
from node.raft.messages import AnyMessage
from node.raft.transitions import MembershipChanged, RoleChanged
from node.records import Applied, Leased, Started, Stopped
from node.rounds import Bootstrap, ConnectionChanged, IncomingRequest, Item, RoundOutput, Stop
from node.server import Server
from node.snapshots import SnapshotDraft, SnapshotPolicy, SnapshotWritten, first_to_keep
from node.status import admits

TIMING = Timing(heartbeat_timeout_s=1.0, election_timeout_s=1.0, leader_lease_timeout_s=0.5)
NODES = ("n1", "n2", "n3")
SLOW_S = 0.1


class Envelope(NamedTuple):
    origin: Origin
    messages: tuple[AnyMessage, ...]


def put(key: str, value: str, client_id: str = "", sequence: int = 0) -> Write:
    return Write(Command(SetKey(key, value), client_id, sequence).encode())


def server(
    name: str, policy: SnapshotPolicy, now: float, hard_state: HardState | None = None, entries: tuple[Entry, ...] = ()
) -> Server:
    raft = Raft(
        name,
        log=Log(entries),
        hard_state=hard_state or HardState(),
        timing=TIMING,
        limits=FlowLimits(),
        rng=random.Random(name),
        now=now,
    )
    return Server(raft, StateMachine(), policy=policy, process=1, now=now)


class Cluster:
    """Servers with instant fsyncs and instant delivery, except to and from those in `cut`."""

    def __init__(self, policy: SnapshotPolicy | None = None, names: tuple[str, ...] = NODES) -> None:
        self.now = 10.0
        self.policy = policy or SnapshotPolicy()
        self.servers = {name: server(name, self.policy, self.now) for name in names}
        self.cut: set[str] = set()
        self.in_flight: list[tuple[str, Envelope]] = []
        self.responses: dict[Any, list[ClientResponse]] = {}
        self.log_lines: list[str] = []
        self.trace: dict[str, list[object]] = {name: [] for name in names}
        self.last: dict[str, RoundOutput] = {}
        self.status_diverged = False
        """Whether a published role or leader ever differed from the core's."""
        self.drafts: dict[str, SnapshotDraft] = {}
        members = Configuration.first((name, f"{name}:1") for name in names)
        self.round("n1", Bootstrap(members))
        self.settle()

    @property
    def leader(self) -> Server:
        (leader,) = [server for server in self.servers.values() if server.raft.role is Role.LEADER]
        return leader

    def round(self, name: str, *items: Item) -> RoundOutput:
        """Run one complete round, which takes a millisecond."""
        self.now += 0.001
        node = self.servers[name]
        self.send(name, node.step(items, self.now).messages_before_fsync)
        return self.finish_round(name)

    def finish_round(self, name: str) -> RoundOutput:
        node = self.servers[name]
        done = self.last[name] = node.saved(self.now)
        self.status_diverged |= (done.status.role, done.status.leader) != (node.raft.role, node.raft.leader)
        self.trace[name] += done.trace
        self.log_lines += done.log_lines
        if done.draft is not None:
            self.drafts[name] = done.draft
        for response in done.responses:
            self.responses.setdefault(response.to, []).append(response)
        self.send(name, done.messages)
        return done

    def send(self, name: str, messages: Iterable[AnyMessage]) -> None:
        node = self.servers[name]
        origin = Origin(name, node.status.cluster_id, f"{name}:1", f"http/{name}")
        for message in messages:
            if not self.cut & {name, message.recipient} and message.recipient in node.peers.addresses:
                self.in_flight.append((message.recipient, Envelope(origin, (message,))))

    def settle(self, until: Callable[[], bool] = lambda: False) -> None:
        """Deliver messages until none are left or `until()` is true."""
        while self.in_flight and not until():
            (to, envelope), *self.in_flight = self.in_flight
            if to in self.servers and to not in self.cut:
                self.round(to, envelope)

    def advance(self, seconds: float) -> None:
        """Advance the clock, stepping each server only at its deadline or on a message."""
        until = self.now + seconds
        while (due := min(server.deadline for server in self.servers.values())) < until:
            self.now = max(self.now, due) + 1e-6
            for name, waiting in self.servers.items():
                if waiting.deadline <= self.now:
                    self.round(name)
            self.settle()
        self.now = until

    def leads(self, name: str) -> bool:
        return self.servers[name].raft.role is Role.LEADER

    def ask(self, name: str, operation: Any, to: Any = "me") -> list[ClientResponse]:
        self.round(name, IncomingRequest(operation, to))
        self.settle()
        return self.responses.get(to, [])

    def snapshot(self, name: str) -> Snapshot:
        """Encode the server's snapshot draft, without notifying the server."""
        draft = self.drafts.pop(name)
        return Snapshot(draft.meta, draft.content.encode())


def vote_for(sender: str, recipient: str, term: int) -> RequestVote:
    return RequestVote(
        sender=sender, recipient=recipient, term=term, last_log_index=99, last_log_term=99, lease_s=0.5, sent_at_s=0.0
    )


def values(responses: list[ClientResponse]) -> list[Any]:
    return [response.value if response.error is None else type(response.error) for response in responses]


# A round


def test_write_is_acknowledged_after_commit_and_apply() -> None:
    cluster = Cluster()
    cluster.send(
        "n1", cluster.servers["n1"].step([IncomingRequest(put("k", "v"), "me")], cluster.now).messages_before_fsync
    )
    assert cluster.responses == {}
    cluster.finish_round("n1")
    assert cluster.responses == {}
    assert cluster.servers["n1"].machine.store.get("k") is None
    cluster.settle()
    (response,) = cluster.responses["me"]
    assert response.position is not None
    assert response.value == Result(Decision.DONE, response.position.index)
    assert cluster.servers["n1"].raft.last_applied == response.position.index


def test_second_step_before_saved_asserts() -> None:
    cluster = Cluster()
    cluster.servers["n1"].step([], cluster.now)
    with pytest.raises(AssertionError, match="before the last round was saved"):
        cluster.servers["n1"].step([], cluster.now)


def test_saved_without_step_asserts() -> None:
    with pytest.raises(AssertionError, match="nothing to save"):
        Cluster().servers["n1"].saved(10.0)


def test_unrequested_snapshot_asserts() -> None:
    cluster = Cluster()
    meta = cluster.leader.raft.describe_snapshot()
    with pytest.raises(AssertionError, match="no snapshot is in progress"):
        cluster.round("n1", SnapshotWritten(Snapshot(meta, b""), meta.index))


def test_existing_state_skips_bootstrap() -> None:
    cluster = Cluster()
    before = cluster.leader.raft.configuration
    done = cluster.round("n1", Bootstrap(Configuration.first([("n1", "n1:1")])))
    assert "skipping bootstrap" in done.log_lines[0]
    assert cluster.leader.raft.configuration is before


def test_existing_vote_skips_bootstrap() -> None:
    """The log is empty, but bootstrapping would overwrite the vote."""
    voter = server("n9", SnapshotPolicy(), 0.0, HardState(1, "n8"))
    effects = voter.step([Bootstrap(Configuration.first([("n9", "n9:1")]))], 1.0)
    assert effects.entries == ()
    assert "skipping bootstrap" in voter.saved(1.0).log_lines[0]


# Slow fsyncs


def begin_slow_fsync(cluster: Cluster, name: str, *items: Item) -> Effects:
    """Complete one slow fsync, so that the server expects another, and begin the next."""
    node = cluster.servers[name]
    for _ in range(2):
        cluster.now += 0.001
        effects = node.step(items or [IncomingRequest(put("k", "v"), "me")], cluster.now)
        if not node.fsync_is_slow:
            cluster.now += SLOW_S
            cluster.finish_round(name)
            cluster.settle()
    assert node.fsync_is_slow
    assert effects.must_save
    return effects


def envelope(cluster: Cluster, message: AnyMessage) -> Envelope:
    """Wrap a member's message in an envelope."""
    sender = message.sender
    cluster_id = cluster.servers[sender].status.cluster_id
    return Envelope(Origin(sender, cluster_id, f"{sender}:1", f"http/{sender}"), (message,))


def test_leader_renews_lease_during_slow_fsync() -> None:
    cluster = Cluster()
    begin_slow_fsync(cluster, "n1")
    leader = cluster.servers["n1"]
    cluster.now += SLOW_S
    messages = leader.during_fsync([], cluster.now).messages
    assert {(type(message), message.recipient) for message in messages} == {(Heartbeat, "n2"), (Heartbeat, "n3")}
    cluster.in_flight += [(message.recipient, envelope(cluster, message)) for message in messages]
    cluster.settle(lambda: cluster.in_flight[0][0] == "n1")
    (_, answered), *_ = cluster.in_flight
    lease_s = leader.status.lease_until_s
    done = leader.during_fsync([answered], cluster.now + 0.01)
    assert done.status.lease_until_s == leader.raft.lease_until_s > lease_s
    assert [type(record) for record in done.trace] == [Leased]
    assert leader.raft.commit_index < leader.raft.log.last_index


def test_follower_acknowledges_only_heartbeat_during_slow_fsync() -> None:
    cluster = Cluster()
    for _ in range(2):
        cluster.round("n1", IncomingRequest(put("k", "v"), "me"))
        (sent,) = [each for to, each in cluster.in_flight if to == "n2"]
        cluster.in_flight.clear()
        effects = cluster.servers["n2"].step([sent], cluster.now)
        cluster.now += SLOW_S
        done = cluster.servers["n2"].during_fsync([sent], cluster.now)
        cluster.finish_round("n2")
    assert len(effects.entries) == 1
    (heartbeat,) = sent.messages
    assert isinstance(heartbeat, AppendEntries)
    assert done.messages == (
        HeartbeatResponse(sender="n2", recipient="n1", term=heartbeat.term, sent_at_s=heartbeat.sent_at_s),
    )


def test_no_messages_while_persisting_hard_state() -> None:
    """After a crash at this point the node could restart in an earlier term."""
    cluster = Cluster()
    vote = msgspec.structs.replace(vote_for("n3", "n2", 3), leadership_transfer=True)
    voter = cluster.servers["n2"]
    voter.step([envelope(cluster, vote)], cluster.now)
    cluster.now += SLOW_S
    voter.saved(cluster.now)
    heard = Heartbeat(sender="n1", recipient="n2", term=4, lease_s=0.5, sent_at_s=7.0)
    assert voter.step([envelope(cluster, heard)], cluster.now).hard_state == HardState(4, None)
    assert voter.raft.leader == "n1"
    assert voter.during_fsync([envelope(cluster, heard)], cluster.now).messages == ()


def test_leader_with_hung_disk_stops_heartbeats() -> None:
    """The other nodes must be able to elect a new leader."""
    cluster = Cluster()
    begin_slow_fsync(cluster, "n1")
    leader = cluster.servers["n1"]
    assert leader.during_fsync([], cluster.now + 1.9 * SLOW_S).messages
    assert not leader.during_fsync([], cluster.now + 2.1 * SLOW_S).messages
    assert leader.deadline == math.inf


def test_other_cluster_is_ignored_during_fsync() -> None:
    cluster = Cluster()
    begin_slow_fsync(cluster, "n1")
    leader = cluster.servers["n1"]
    follows = HeartbeatResponse(sender="n2", recipient="n1", term=leader.raft.current_term, sent_at_s=cluster.now)
    lease_s = leader.raft.lease_until_s
    leader.during_fsync([Envelope(Origin("n2", "another cluster", "n2:1", "http/n2"), (follows,))], cluster.now)
    assert leader.raft.lease_until_s == lease_s
    leader.during_fsync([envelope(cluster, follows)], cluster.now)
    assert leader.raft.lease_until_s > lease_s


# Responses


def test_overwritten_write_is_not_acknowledged() -> None:
    cluster = Cluster()
    cluster.cut = {"n1"}
    assert cluster.ask("n1", put("k", "lost")) == []
    index = cluster.servers["n1"].raft.log.last_index
    cluster.servers["n1"].raft.timing = Timing(60.0, 60.0, 60.0)
    cluster.advance(4.0)
    leader = max(cluster.servers.values(), key=lambda each: (each.raft.role is Role.LEADER, each.raft.current_term))
    cluster.ask(leader.raft.id, put("k", "kept"), "other")
    assert leader.raft.last_applied >= index
    cluster.cut = set()
    cluster.advance(2.0)
    (outcome,) = cluster.responses["me"]
    assert outcome.error is not None


def test_leadership_loss_fails_pending_requests() -> None:
    cluster = Cluster()
    cluster.cut = {"n1"}
    cluster.ask("n1", put("k", "v"), "write")
    cluster.ask("n1", Read(("k",), Consistency.CONSISTENT), "read")
    cluster.ask("n1", AddServer("n9", "n9:1"), "join")
    assert cluster.responses == {}
    cluster.advance(0.6)
    assert {to: values(outcome) for to, outcome in cluster.responses.items()} == {
        to: [LeadershipLostError] for to in ("write", "read", "join")
    }


def test_unknown_outcomes_are_not_marked_certain() -> None:
    uncertain = {LeadershipLostError, TimeoutError, ChangeTimeoutError}
    assert {error for error, meaning in ERROR_CODES.items() if not meaning.certain} == uncertain
    assert {decision for decision, meaning in REFUSALS.items() if not meaning.certain} == {Decision.SUPERSEDED}


def test_follower_rejects_writes_and_linearizable_reads() -> None:
    cluster = Cluster()
    for operation in (put("k", "v"), Read(("k",), Consistency.CONSISTENT), Read(("k",), Consistency.LEADER)):
        outcome = cluster.ask("n2", operation, operation)
        assert values(outcome) == [NotLeaderError]
    elsewhere = cluster.servers["n2"].status.redirect_target_at(cluster.now)
    assert elsewhere is not None
    assert elsewhere == ("n1", "http/n1")


def test_read_returns_state_at_response_time() -> None:
    cluster = Cluster()
    cluster.ask("n1", put("k", "former"), "another")
    cluster.round(
        "n1", IncomingRequest(Read(("k",), Consistency.CONSISTENT), "me"), IncomingRequest(put("k", "v"), "other")
    )
    cluster.settle()
    (outcome,) = cluster.responses["me"]
    assert outcome.value == {"k": cluster.servers["n1"].machine.store.get("k")}
    assert outcome.value["k"].value == "v"


def test_lease_read_expires_with_lease() -> None:
    cluster = Cluster()
    leader = cluster.leader
    (outcome,) = cluster.ask("n1", Read(("k",), Consistency.LEADER))
    assert cluster.now < outcome.until_s <= leader.raft.lease_until_s
    cluster.servers["n1"].step([IncomingRequest(Read(("k",), Consistency.LEADER), "late")], cluster.now)
    cluster.now += 5.0
    cluster.finish_round("n1")
    assert values(cluster.responses["late"]) == [LeadershipLostError]


def test_consistent_read_needs_fresh_quorum() -> None:
    cluster = Cluster()
    cluster.advance(1.0)
    cluster.cut = {"n2", "n3"}
    assert cluster.ask("n1", Read(("k",), Consistency.CONSISTENT)) == []
    assert len(cluster.ask("n1", Read(("k",), Consistency.LEADER), "by lease")) == 1


def test_write_committed_as_leader_leaves_succeeds() -> None:
    cluster = Cluster()
    cluster.round("n1", IncomingRequest(put("k", "v"), "write"), IncomingRequest(RemoveServer("n1"), "leave"))
    cluster.settle()
    cluster.advance(1.0)
    assert not cluster.leads("n1")
    assert [response.error for to in ("write", "leave") for response in cluster.responses[to]] == [None, None]


# Changes


def test_transfer_completes_when_new_leader_is_known() -> None:
    cluster = Cluster()
    cluster.round("n1", IncomingRequest(TransferLeadership("n2"), "me"))
    cluster.settle(until=lambda: not cluster.leads("n1"))
    assert cluster.responses == {}
    cluster.settle()
    cluster.advance(0.2)
    assert values(cluster.responses["me"]) == ["n2"]
    assert cluster.leader.raft.id == "n2"


def test_transfer_to_unreachable_node_times_out_and_keeps_leader() -> None:
    cluster = Cluster()
    cluster.cut = {"n2"}
    assert cluster.ask("n1", TransferLeadership("n2")) == []
    assert values(cluster.ask("n1", put("k", "v"), "write")) == [TransferInProgressError]
    cluster.advance(1.5)
    assert values(cluster.responses["me"]) == [ChangeTimeoutError]
    assert cluster.leader.raft.id == "n1"


def test_transfer_times_out_if_target_is_never_elected() -> None:
    cluster = Cluster()
    cluster.round("n1", IncomingRequest(TransferLeadership("n2"), "me"))
    cluster.settle(until=lambda: not cluster.leads("n1"))
    cluster.cut, cluster.in_flight = {"n1", "n2", "n3"}, []
    cluster.advance(3.5)
    assert values(cluster.responses["me"]) == [ChangeTimeoutError]


def test_leave_completes_on_commit() -> None:
    cluster = Cluster()
    cluster.round("n1", IncomingRequest(RemoveServer("n3"), "me"))
    assert cluster.responses == {}
    assert cluster.leader.raft.configuration.get("n3") is None
    cluster.settle()
    assert len(cluster.responses["me"]) == 1


def test_join_of_unreachable_node_is_polled_then_abandoned() -> None:
    cluster = Cluster()
    assert cluster.ask("n1", AddServer("n9", "n9:1")) == []
    assert cluster.leader.raft.configuration.get("n9") is not None
    assert cluster.leader.deadline <= cluster.now + 0.02
    cluster.advance(10.1)
    assert values(cluster.responses["me"]) == [ChangeTimeoutError]
    assert cluster.leader.raft.configuration.get("n9") is None


# Shutdown


def test_stop_transfers_leadership_first() -> None:
    cluster = Cluster()
    done = cluster.round("n1", Stop())
    assert not done.ended
    cluster.settle(until=lambda: cluster.last["n1"].ended)
    assert cluster.last["n1"].ended
    successor = cluster.leader.raft.id
    assert successor != "n1"
    assert f"handed leadership over to {successor}" in cluster.log_lines
    assert isinstance(cluster.trace["n1"][-1], Stopped)


def test_second_stop_is_immediate() -> None:
    cluster = Cluster()
    assert not cluster.round("n1", Stop()).ended
    assert cluster.round("n1", Stop()).ended


def test_follower_stops_immediately_and_traces_it() -> None:
    cluster = Cluster()
    done = cluster.round("n2", Stop())
    assert done.ended
    assert isinstance(done.trace[-1], Stopped)
    with pytest.raises(AssertionError, match="has ended"):
        cluster.servers["n2"].step([], cluster.now)


def test_give_up_fails_pending_requests() -> None:
    cluster = Cluster()
    cluster.cut = {"n2", "n3"}
    questions: dict[str, Any] = {
        "write": put("k", "v"),
        "read": Read(("k",), Consistency.CONSISTENT),
        "join": AddServer("n9", "n9:1"),
    }
    for to, operation in questions.items():
        cluster.ask("n1", operation, to)
    server = cluster.servers["n1"]
    server.step([IncomingRequest(MakeSnapshot(), "snapshot")], cluster.now)
    outcome = {response.to: type(response.error) for response in server.fail_all()}
    assert outcome == {**dict.fromkeys(questions, LeadershipLostError), "snapshot": StoppingError}
    assert server.status.ended
    assert not server.status.is_leader_at(cluster.now)


def test_sole_voter_stops_without_transfer() -> None:
    cluster = Cluster(names=("n1",))
    assert cluster.round("n1", Stop()).ended
    assert any("without handing leadership over" in line for line in cluster.log_lines)


# Snapshots


def test_snapshot_request_completes_when_durable() -> None:
    cluster = Cluster()
    assert cluster.ask("n1", MakeSnapshot()) == []
    snapshot = cluster.snapshot("n1")
    assert cluster.servers["n1"].raft.snapshot is None
    cluster.round("n1", SnapshotWritten(snapshot, snapshot.meta.index))
    assert values(cluster.responses["me"]) == [snapshot.meta.index]
    assert values(cluster.ask("n1", MakeSnapshot(), "nothing new")) == [snapshot.meta.index]


def test_request_during_snapshot_gets_newer_snapshot() -> None:
    cluster = Cluster()
    cluster.ask("n1", MakeSnapshot())
    early = cluster.snapshot("n1")
    cluster.ask("n1", put("k", "v"), "write")
    assert cluster.ask("n1", MakeSnapshot(), "late") == []
    cluster.round("n1", SnapshotWritten(early, early.meta.index))
    assert "late" not in cluster.responses
    late = cluster.snapshot("n1")
    cluster.round("n1", SnapshotWritten(late, early.meta.index))
    assert values(cluster.responses["late"]) == [early.meta.index + 1]


def test_snapshot_of_empty_server_is_rejected() -> None:
    lonely = server("n9", SnapshotPolicy(), 0.0)
    lonely.step([IncomingRequest(MakeSnapshot(), "me")], 0.0)
    assert values(list(lonely.saved(0.0).responses)) == [NothingToSnapshotError]


def test_threshold_triggers_snapshot() -> None:
    cluster = Cluster(SnapshotPolicy(threshold=5, interval_s=1e6))
    for number in range(2):
        cluster.ask("n1", put("k", str(number)), number)
        assert cluster.drafts == {}
    cluster.ask("n1", put("k", "last"))
    assert cluster.snapshot("n1").meta.index == 5


def test_interval_sets_deadline_and_triggers_snapshot() -> None:
    cluster = Cluster(SnapshotPolicy(interval_s=0.05), names=("n1",))
    assert cluster.leader.deadline <= 10.1
    cluster.now = 10.2
    done = cluster.round("n1")
    assert done.draft is not None


@pytest.mark.parametrize(
    ("index", "fallback_index", "trailing_logs", "first"),
    [(10, 10, 0, 11), (10, 10, 3, 8), (10, 4, 3, 5), (10, 4, 8, 3), (10, 10, 10, 1), (10, 10, 30, 1)],
)
def test_log_keeps_fallback_and_trailing_entries(
    index: int, fallback_index: int, trailing_logs: int, first: int
) -> None:
    meta = SnapshotMeta(index, 1, Configuration(), 0)
    assert first_to_keep(SnapshotWritten(Snapshot(meta, b""), fallback_index), trailing_logs) == first


def test_durable_snapshot_compacts_log() -> None:
    cluster = Cluster(SnapshotPolicy(trailing_logs=1))
    cluster.ask("n1", put("k", "v"), "write")
    cluster.ask("n1", MakeSnapshot())
    snapshot = cluster.snapshot("n1")
    assert cluster.last["n1"].first_kept <= 1
    done = cluster.round("n1", SnapshotWritten(snapshot, snapshot.meta.index))
    assert done.first_kept == snapshot.meta.index == cluster.servers["n1"].raft.log.first_index


def test_installed_snapshot_is_restored_before_later_entries() -> None:
    cluster = Cluster(SnapshotPolicy(trailing_logs=0))
    cluster.cut = {"n3"}
    cluster.ask("n1", put("k", "v"), "write")
    cluster.ask("n1", MakeSnapshot())
    snapshot = cluster.snapshot("n1")
    cluster.round("n1", SnapshotWritten(snapshot, snapshot.meta.index))
    cluster.ask("n1", put("k", "w"), "later")
    cluster.cut = set()
    cluster.advance(1.0)
    n1, n3 = cluster.servers["n1"], cluster.servers["n3"]
    assert n3.raft.snapshot is not None
    assert n3.raft.last_applied == n1.raft.last_applied
    assert n3.machine.digest == n1.machine.digest
    applied = [(record.index, record.digest) for record in cluster.trace["n3"] if isinstance(record, Applied)]
    assert (n3.status.applied_index, n3.status.digest.hex()) == applied[-1]


# Status and trace


def test_status_matches_trace() -> None:
    cluster = Cluster()
    cluster.ask("n1", put("k", "v"), "write")
    cluster.advance(1.0)
    for name, server in cluster.servers.items():
        records = cluster.trace[name]
        applied = [record for record in records if isinstance(record, Applied)][-1]
        assert server.status.applied_index == applied.index
        assert server.status.digest.hex() == applied.digest
        assert isinstance(records[0], Started)
    lease = [record for record in cluster.trace["n1"] if isinstance(record, Leased)][-1]
    assert cluster.leader.status.lease_until_s == lease.until_s


def test_startup_traces_membership() -> None:
    members = Configuration.first((name, f"{name}:1") for name in NODES)
    first = Entry(1, 1, EntryKind.CONFIGURATION, members.encode())
    restarted = server("n1", SnapshotPolicy(), 10.0, HardState(3, "n2"), (first,))
    restarted.step((), 10.0)
    started, membership = restarted.saved(10.0).trace
    assert isinstance(started, Started)
    assert isinstance(membership, MembershipChanged)
    assert membership.term == 3
    assert membership.index == 1
    assert membership.voters == NODES


def test_applied_batch_is_traced_with_last_index() -> None:
    cluster = Cluster()
    cluster.round("n1", *[IncomingRequest(put("k", str(number)), number) for number in range(3)])
    cluster.settle()
    applied = [record for record in cluster.trace["n1"] if isinstance(record, Applied)][-1]
    status = cluster.leader.status
    assert applied.index == 5
    assert applied.digest == status.digest.hex()
    assert status.applied_index == status.last_index == 5


def test_expired_leader_reports_no_leader() -> None:
    status = Cluster().leader.status
    for now, leader, state in ((status.lease_until_s - 0.1, "n1", "Leader"), (status.lease_until_s, None, "Follower")):
        assert status.leader_at(now) == leader
        assert status.state_at(now) == state


def test_new_leader_is_published_in_same_round() -> None:
    cluster = Cluster()
    cluster.ask("n1", TransferLeadership("n2"))
    cluster.advance(2.0)
    assert {server.status.leader for server in cluster.servers.values()} == {"n2"}
    assert not cluster.status_diverged


def test_status_shows_uncommitted_entries() -> None:
    cluster = Cluster()
    cluster.cut = {"n2", "n3"}
    cluster.ask("n1", put("k", "v"))
    status = cluster.leader.status
    assert status.last_index == cluster.leader.raft.log.last_index == status.commit_index + 1


def test_leader_publishes_step_down_with_timeout_now() -> None:
    cluster = Cluster()
    cluster.round("n1", IncomingRequest(TransferLeadership("n2"), "me"))
    cluster.settle(until=lambda: not cluster.leads("n1"))
    done = cluster.last["n1"]
    assert any(isinstance(message, TimeoutNow) for message in done.messages)
    assert not done.status.is_leader_at(cluster.now)
    assert any(isinstance(record, RoleChanged) for record in done.trace)
    assert done.status.lease_until_s == -math.inf


def test_one_round_leadership_counts_as_two_changes() -> None:
    """Alerts rely on the count being odd exactly while the node is leader."""
    cluster = Cluster()
    cluster.round("n1", IncomingRequest(TransferLeadership("n2"), "me"))

    def votes() -> list[Envelope]:
        return [envelope for _, envelope in cluster.in_flight if isinstance(envelope.messages[0], RequestVoteResponse)]

    cluster.settle(until=lambda: bool(votes()))
    later = AppendEntries(
        sender="n3",
        recipient="n2",
        term=9,
        prev_log_index=0,
        prev_log_term=0,
        entries=(),
        leader_commit=0,
        lease_s=0.5,
        sent_at_s=0.0,
    )
    done = cluster.round("n2", *votes(), Envelope(votes()[0].origin, (later,)))
    roles = [record.role for record in done.trace if isinstance(record, RoleChanged)]
    assert roles[-2:] == [Role.LEADER, Role.FOLLOWER]
    assert done.status.leader_changes == 2


def test_shortened_lease_is_published_immediately() -> None:
    """A sole voter's lease is infinite until a second voter joins."""
    cluster = Cluster(names=("n1", "n2"))
    cluster.ask("n1", RemoveServer("n2"), "alone")
    assert cluster.leader.status.lease_until_s == math.inf
    cluster.ask("n1", AddServer("n2", "n2:1"), "back")
    cluster.advance(0.5)
    assert cluster.leader.raft.configuration.voters == ("n1", "n2")
    assert cluster.leader.status.lease_until_s <= cluster.leader.raft.lease_until_s < math.inf


def test_leadership_ends_at_membership_change_that_loses_quorum() -> None:
    """No quorum of the new voters has ever responded, so the lease must end at the time of the change."""
    cluster = Cluster(names=("n1", "n2", "n3", "n4", "n5"))
    cluster.cut = {"n2", "n3"}
    cluster.ask("n1", TransferLeadership("n4"))
    cluster.ask("n4", RemoveServer("n5"))
    cluster.advance(0.6)
    since, *leases, end = [record for record in cluster.trace["n4"] if isinstance(record, RoleChanged | Leased)][-4:]
    changed = [record for record in cluster.trace["n4"] if isinstance(record, MembershipChanged)][-1]
    assert isinstance(since, RoleChanged)
    assert isinstance(leases[-1], Leased)
    assert since.role == Role.LEADER
    assert leases[-1].until_s == changed.at_s
    assert end.at_s == changed.at_s


# Admission and addresses


def test_other_clusters_messages_are_rejected() -> None:
    cluster, other = Cluster(), Origin("n9", "another", "n9:1", "http/n9")
    vote = vote_for("n9", "n2", 99)
    done = cluster.round("n2", Envelope(other, (vote,)))
    assert "does not belong to this cluster" in done.log_lines[0]
    assert cluster.servers["n2"].raft.current_term < 99


@pytest.mark.parametrize(
    ("own", "sender", "senders", "let_in"),
    [
        ("", "n9", "any", True),
        ("", "n9", "", True),
        ("ours", "n9", "ours", True),
        ("ours", "n9", "any", False),
        ("ours", "n9", "", False),
        ("ours", "n1", "", True),
        ("ours", "n1", "any", False),
    ],
)
def test_sender_admission(own: str, sender: str, senders: str, let_in: bool) -> None:
    assert admits(Configuration.first([("n1", "n1:1")]), own, sender, senders) is let_in


def test_sender_with_new_cluster_id_is_rechecked() -> None:
    cluster = Cluster()
    cluster_id = cluster.leader.status.cluster_id
    responses = [
        cluster.round("n2", Envelope(Origin("n1", name, "n1:1", ""), ())).log_lines for name in (cluster_id, "another")
    ]
    assert responses[0] == []
    assert "refused messages" in responses[1][0]


def test_moved_member_is_dialled_at_configured_address() -> None:
    cluster = Cluster()
    outcome = cluster.ask("n1", AddServer("n3", "n3:2"))
    cluster.advance(0.5)
    assert values(outcome or cluster.responses["me"]) == [None]
    for name in ("n1", "n2"):
        assert cluster.servers[name].peers.addresses["n3"] == "n3:2"


class Claim(NamedTuple):
    """A message from a process that claims to be `name`.

    `kind` selects a heartbeat of the previous ("led"), current ("leads") or next term ("leads next"), or a vote request
    of a stale ("votes") or the current term ("stands").
    """

    name: str
    raft_address: str
    http_address: str
    kind: str = "votes"

    def to(self, listener: Server) -> Envelope:
        term = max(1, listener.raft.current_term) + {"led": -1, "leads next": 1}.get(self.kind, 0)
        heartbeat = AppendEntries(
            sender=self.name,
            recipient=listener.raft.id,
            term=term,
            prev_log_index=0,
            prev_log_term=0,
            entries=(),
            leader_commit=0,
            lease_s=0.5,
            sent_at_s=0.0,
        )
        vote_terms = {"votes": 0, "stands": term}
        is_vote = self.kind in vote_terms
        message = vote_for(self.name, listener.raft.id, vote_terms[self.kind]) if is_vote else heartbeat
        origin = Origin(self.name, listener.status.cluster_id, self.raft_address, self.http_address)
        return Envelope(origin, (message,))


def http_addresses_after(listener: Server, messages: Iterable[Claim], now: float) -> Mapping[str, str]:
    for claim in messages:
        listener.step([claim.to(listener)], now)
        listener.saved(now)
    return listener.status.http_addresses


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ([], "http/n3"),
        ([Claim("n3", "n3:1", "new")], "new"),
        ([Claim("n3", "n3:9", "copy")], "http/n3"),
        ([Claim("n3", "n3:9", "copy"), Claim("n3", "n3:1", "new")], "new"),
        ([Claim("n3", "n3:1", "new"), Claim("n3", "n3:9", "copy")], "new"),
        ([Claim("n3", "n3:9", "copy"), Claim("n3", "n3:8", "another")], "http/n3"),
        ([Claim("n1", "n1:9", "copy")], "http/n1"),
        ([Claim("n1", "n1:9", "copy", "leads")], "http/n1"),
        ([Claim("n1", "n1:1", "new", "leads"), Claim("n1", "n1:9", "copy", "leads")], "new"),
    ],
)
def test_http_address_is_trusted_only_from_configured_address(messages: list[Claim], expected: str) -> None:
    cluster = Cluster()
    cluster.round("n2", Claim("n3", "n3:1", "http/n3").to(cluster.servers["n2"]))
    name = messages[0].name if messages else "n3"
    assert http_addresses_after(cluster.servers["n2"], messages, cluster.now)[name] == expected


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ([Claim("n1", "n1:1", "http/n1", "leads")], "http/n1"),
        ([Claim("n1", "n1:1", "http/n1", "votes")], None),
        ([Claim("n1", "n1:1", "http/n1", "leads"), Claim("n1", "n1:9", "copy", "votes")], "http/n1"),
        ([Claim("n1", "n1:1", "http/n1", "leads"), Claim("n1", "n1:9", "copy", "led")], "http/n1"),
        ([Claim("n1", "n1:1", "http/n1", "leads"), Claim("n1", "n1:9", "copy", "stands")], "http/n1"),
        ([Claim("n1", "n1:1", "http/n1", "votes"), Claim("n1", "n1:1", "http/n1", "leads")], "http/n1"),
        ([Claim("n1", "n1:1", "http/n1", "leads"), Claim("n1", "n1:1", "new", "leads")], "new"),
        ([Claim("n1", "n1:1", "http/n1", "leads"), Claim("n2", "n2:1", "http/n2", "leads next")], None),
        ([Claim("n1", "n1:1", "old", "leads"), Claim("n1", "n1:2", "new", "leads next")], "new"),
        (
            [Claim("n1", "n1:1", "old", "leads"), *(Claim("n1", "n1:2", "new", claim) for claim in ("votes", "leads"))],
            "new",
        ),
    ],
)
def test_unconfigured_node_trusts_only_current_leader(messages: list[Claim], expected: str | None) -> None:
    assert http_addresses_after(server("n9", SnapshotPolicy(), 0.0), messages, 0.0).get("n1") == expected


def test_leader_with_differently_spelled_address_is_trusted() -> None:
    """Otherwise no client could be redirected to it. Winning the election proves its identity."""
    cluster = Cluster()
    assert values(cluster.ask("n1", AddServer("n1", "n1.example:1"))) == [None]
    cluster.advance(0.5)
    follower = cluster.servers["n2"]
    assert follower.status.configuration.servers[0].address == "n1.example:1"
    assert http_addresses_after(follower, [Claim("n1", "n1:9", "copy", "votes")], cluster.now)["n1"] == "http/n1"
    assert http_addresses_after(follower, [Claim("n1", "n1.example:1", "by name")], cluster.now)["n1"] == "by name"
    assert http_addresses_after(follower, [Claim("n1", "n1:1", "http/n1", "leads")], cluster.now)["n1"] == "by name"


def test_differently_spelled_address_is_dropped_after_leadership() -> None:
    cluster = Cluster()
    assert values(cluster.ask("n1", AddServer("n1", "n1.example:1"))) == [None]
    cluster.advance(0.5)
    messages = [Claim("n3", "n3:1", "http/n3"), Claim("n3", "n3:1", "http/n3", "leads next")]
    assert http_addresses_after(cluster.servers["n2"], messages, cluster.now) == {"n3": "http/n3"}


def test_unrelated_membership_change_keeps_http_address() -> None:
    """This holds even if the latest message decision from a clone of the member."""
    cluster = Cluster()
    follower = cluster.servers["n2"]
    http_addresses_after(follower, [Claim("n3", "n3:1", "http/n3"), Claim("n3", "n3:9", "copy")], cluster.now)
    cluster.cut = {"n3"}
    cluster.ask("n1", AddServer("n4", "n4:1"))
    assert follower.status.configuration.get("n4") is not None
    assert follower.status.http_addresses["n3"] == "http/n3"


@pytest.mark.parametrize("last", ["n3:1", "n3:2"])
def test_moved_members_http_address_follows_configuration(last: str) -> None:
    """If its latest message decision from the new address, no further message is needed."""
    cluster = Cluster()
    follower = cluster.servers["n2"]
    messages = [Claim("n3", "n3:1", "old"), Claim("n3", "n3:2", "new")]
    assert (
        http_addresses_after(follower, sorted(messages, key=lambda claim: claim.raft_address == last), cluster.now)[
            "n3"
        ]
        == "old"
    )
    cluster.cut = {"n3"}
    cluster.ask("n1", AddServer("n3", "n3:2"))
    cluster.advance(0.5)
    assert follower.status.configuration.servers[2].address == "n3:2"
    assert follower.status.http_addresses.get("n3") == ("new" if last == "n3:2" else None)
    assert (
        http_addresses_after(follower, [Claim("n3", "n3:2", "new"), Claim("n3", "n3:1", "old")], cluster.now)["n3"]
        == "new"
    )


def test_protocol_violation_is_logged() -> None:
    cluster = Cluster()
    origin = Origin("n1", cluster.leader.status.cluster_id, "n1:1", "")
    wrong, right = vote_for("n1", "n3", 9), vote_for("n1", "n2", 9)
    done = cluster.round("n2", Envelope(origin, (wrong, right)))
    assert "refused a message" in done.log_lines[0]


def test_hint_makes_leader_send_immediately() -> None:
    cluster = Cluster()
    assert cluster.round("n1").messages == ()
    assert [message.recipient for message in cluster.round("n1", ConnectionChanged("n2")).messages] == ["n2"]


# Gaps found by mutation testing


def test_busy_leader_still_ticks() -> None:
    """Its lease must expire even though every round has a client request."""
    cluster = Cluster()
    cluster.cut = {"n2", "n3"}
    for _ in range(20):
        cluster.now += 0.05
        cluster.round("n1", IncomingRequest(Read(("k",)), "me"))
    assert cluster.servers["n1"].raft.role is Role.FOLLOWER


def test_published_lease_lags_less_than_one_heartbeat() -> None:
    cluster = Cluster()
    for _ in range(10):
        cluster.advance(0.13)
        leader = cluster.leader
        assert leader.raft.lease_until_s - leader.status.lease_until_s < TIMING.heartbeat_interval_s


def test_removed_member_is_no_longer_admitted() -> None:
    """Only members may send an empty cluster ID."""
    cluster = Cluster()
    cluster.cut = {"n3"}
    blank = Envelope(Origin("n3", "", "n3:1", "http/n3"), ())
    assert not cluster.round("n1", blank).log_lines
    assert values(cluster.ask("n1", RemoveServer("n3"))) == [None]
    assert "does not belong to this cluster" in cluster.round("n1", blank).log_lines[0]


def test_senders_are_rechecked_once_cluster_id_is_learned() -> None:
    fresh = server("n9", SnapshotPolicy(), 0.0)
    stranger, member = (
        Envelope(Origin(name, known, f"{name}:1", ""), ()) for name, known in (("a", ""), ("b", "ours"))
    )
    logs = []
    for envelope in (stranger, member, stranger):
        fresh.step([envelope], 0.0)
        logs.append(fresh.saved(0.0).log_lines)
    assert [bool(lines) for lines in logs] == [False, False, True]


def test_stop_waits_for_running_transfer() -> None:
    cluster = Cluster()
    cluster.cut = {"n2", "n3"}
    cluster.round("n1", IncomingRequest(TransferLeadership("n2"), "operator"))
    assert not cluster.round("n1", Stop()).ended
    cluster.cut = set()
    for _ in range(50):
        if not cluster.last["n1"].ended:
            cluster.now += 0.02
            cluster.round("n1")
            cluster.settle(lambda: cluster.last["n1"].ended)
    assert cluster.last["n1"].ended
    assert values(cluster.responses["operator"]) == ["n2"]


def test_stopped_server_starts_no_snapshot() -> None:
    cluster = Cluster()
    done = cluster.round("n2", Stop(), IncomingRequest(MakeSnapshot(), "me"))
    assert done.ended
    assert done.draft is None
    assert [type(response.error) for response in cluster.servers["n2"].fail_all()] == [StoppingError]


def test_compaction_index_is_reported_once() -> None:
    cluster = Cluster(SnapshotPolicy(trailing_logs=1))
    cluster.ask("n1", put("k", "v"))
    cluster.ask("n1", MakeSnapshot(), "snapshot")
    taken = cluster.snapshot("n1")
    first_kept = [
        cluster.round("n1", SnapshotWritten(taken, taken.meta.index)).first_kept,
        cluster.round("n1", IncomingRequest(Read(("k",)), "me")).first_kept,
    ]
    assert first_kept == [taken.meta.index, 0]
