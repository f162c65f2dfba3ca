"""One attempt to bring a healed cluster into service. It sends the requests of the pending recovery checks."""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from operator import length_hint

import msgspec

from bench.checkers.outages.liveness import recovery_deadline_s
from bench.checkers.waivers import after_running
from bench.cluster.backend.protocol import RETRY_RATE, Backend, requesting
from bench.cluster.backend.shards import (
    SAMPLE,
    claimants,
    find_leaderless_shard,
    leaderless_shards,
    watch_shard,
)
from bench.cluster.recovery.convergence import (
    Convergence,
    differing_views,
    has_converged,
    running_statuses,
)
from bench.cluster.recovery.probes import Probes, probe_targets
from bench.cluster.recovery.replicas import ReplicaComparison
from bench.cluster.restarts import ready_after_restart_s
from bench.core.analysis import views
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Join, Operation, Request
from bench.core.status import UNKNOWN_ROLE, NodeStatus, divergence, lagging, leader_among
from bench.core.timeline import BareMajority, FaultBegan, RecoveryBegan, RecoveryFailure, StartSuppressed, select
from bench.core.workload import NextRead, OpGenerator, Rate, Workload, shard_keys, until_done
from bench.verdicts.checklist import (
    AGREEMENT_S,
    CLUSTER,
    RESTART_OF_ALL,
    VIEW_CHECKS,
    ChecklistRow,
    CheckState,
    RecoveryCheck,
    RecoveryChecklist,
    agreement_s,
    summarize,
)
from faults.links import LinkState, Mode, peer_links
from faults.nodes import NodeState
from faults.phrases import listed

POLL_S = 0.05
"""The status poll interval. A shorter one would take CPU from the recovering nodes."""
REJOIN_INTERVAL_S = 1.0
MAX_READERS = 8
TIMED_READS = 5
"""The reads per node that locate an unreported leader. The first opens a connection, and others may be delayed."""
OPTIONAL_CAPABILITIES = ("leader", "members", "one_leader", "identical_nodes", "local_reads", "pause", *RESTART_OF_ALL)
"""The capabilities on which the recovery checks depend."""


class RecoveryError(WaitTimeoutError):
    """A healed cluster made no progress before its deadline."""

    def __init__(self, failure: RecoveryFailure) -> None:
        super().__init__(failure.reason)
        self.failure = failure


def new_recovery(backend: Backend, workload: Workload, *, precedes_restart: bool = False) -> RecoveryBegan:
    """Return the start record of a recovery phase. With `precedes_restart`, a full restart follows the phase."""
    lacks = [need for need in OPTIONAL_CAPABILITIES if not backend.supports(need)]
    if not all(map(backend.supports, workload.needs)):
        lacks.append("workload")
    functions = tuple(filter(backend.supports, dict.fromkeys(str(kind.function) for kind in workload.request_types)))
    first_client = next(backend.client_numbers)
    is_short = backend.fail_fast.has_failed and not backend.diagnoses
    return RecoveryBegan(
        backend.now_s, workload.name, first_client, tuple(lacks), precedes_restart, functions, is_short
    )


class RecoveryAttempt:
    """One attempt to pass the recovery checks, by writing and reading on a healed cluster.

    The cluster must serve a new read or pass a check every `timeout_s` seconds, by default the recovery deadline.
    """

    def __init__(self, backend: Backend, workload: Workload, began: RecoveryBegan, timeout_s: float = 0) -> None:
        self._backend = backend
        self._processes = backend.processes
        self._workload = workload
        self._began = began
        self._timeout_s = timeout_s or recovery_deadline_s(backend.plan.settings)
        self._timeout_s += agreement_s(backend.evidence(), began)
        self._deadline_s = backend.deadline_s(self._timeout_s)
        self._progress: set[object] = set()
        """The reads served and the checks passed so far. Each new one extends the deadline."""
        self._have_served_all: set[str] = set()
        """Nodes whose reads no longer count as progress. Otherwise a flapping node would never time out."""
        self._readers: dict[str, int] = defaultdict(lambda: next(backend.client_numbers))
        """The client that follows a log or queue on each node. A subscription may deliver only at its second poll."""
        self._started: set[str] = set()
        self._serving: set[str] = set()
        """The nodes that have served a read since they last refused one."""
        self._rotation = itertools.count()
        self._convergence = Convergence(backend, self._new_probes())
        self._idle_probes = self._new_probes()
        """Probes for checks that send no requests of their own. They are sent only while there is no progress."""

    def _new_probes(self) -> Probes:
        return Probes(self._backend, None if "workload" in self._began.lacks else self._workload)

    def run(self) -> float:
        """Write and read until all recovery checks pass, and return the time then. Raises RecoveryError if stuck."""
        backend = self._backend
        has_checked_state = False
        earlier_progress = 0
        while True:
            self._converge()
            at_s = backend.now_s
            checklist = self._checklist()
            rows = [row for row in checklist.service_rows if row.is_open]
            self._progress.update((row.subject, row.check) for row in checklist.service_rows if not row.is_open)
            if all(row.subject != CLUSTER or row.check in VIEW_CHECKS for row in rows):
                unread = {row.subject for row in rows if row.check is RecoveryCheck.READ}
                self._have_served_all |= set(checklist.servers) - unread
            if not rows and (self._write_to_other_shards(checklist) or self._watch_restarted_servers()):
                continue
            if not rows and has_checked_state:
                return at_s
            if not rows:
                self._compare_replicas(checklist)
                backend.check_final_state()  # It lets the last requests complete, which can open a row again.
                has_checked_state = True
                continue
            if len(self._progress) > earlier_progress:
                earlier_progress = len(self._progress)
                self._idle_probes.postpone()
                self._deadline_s = max(self._deadline_s, backend.deadline_s(self._timeout_s))
            elif backend.clock.awake_s >= self._deadline_s:
                raise self._error_at([row for row in rows if row.state is CheckState.REFUSED] or rows)
            else:
                backend.pass_time(backend.now_s + RETRY_RATE.pause_s)
            self._send_for(rows, checklist)

    def read_best_effort(self) -> None:
        """Read back on each node the acknowledged writes that it has not returned yet. A failed read raises nothing."""
        has_converged(self._backend)
        checklist = self._checklist()
        if self._workload.reads_consume and self._began.precedes_restart:
            return
        self._read({node: checklist.unread(node) for node in checklist.servers})

    def _watch_restarted_servers(self) -> bool:
        """Let each restarted plain server run for a while after it was first ready. Return whether that took a wait.

        A server may open its port before it loads its data, and no request or view would show that it then exits.
        """
        backend = self._backend
        if not {"workload", "leader", "members"}.issubset(self._began.lacks):
            return False
        evidence = backend.evidence()
        watch_s = AGREEMENT_S * evidence.settings.wait_factor
        until_s = 0.0
        for node, ready_s in ready_after_restart_s(backend.timeline).items():
            if self._processes.is_running(node):
                until_s = max(until_s, after_running(node, ready_s, watch_s, evidence))
        if backend.now_s >= until_s:
            return False
        down = set(self._processes.reap())
        while backend.now_s < until_s and down.issuperset(self._processes.reap()):
            backend.pass_time(backend.now_s + POLL_S)
        self._deadline_s = max(self._deadline_s, backend.deadline_s(self._timeout_s))
        return True

    def _checklist(self) -> RecoveryChecklist:
        return RecoveryChecklist(self._backend.evidence(), self._began, self._workload)

    def _send_for(self, rows: Sequence[ChecklistRow], checklist: RecoveryChecklist) -> None:
        """Send the next requests that the pending recovery checks in `rows` need.

        Writes go first: their position in a log or queue marks where the reads end.
        """
        reachable = [row for row in rows if row.subject in (CLUSTER, *checklist.servers)]
        writers = [row.subject for row in reachable if row.check is RecoveryCheck.WRITE]
        readers = [row.subject for row in reachable if row.check is RecoveryCheck.READ]
        if CLUSTER in writers and checklist.unwritten_shards:
            for key in checklist.unwritten_shards:
                self._write(checklist.servers, key)
        elif CLUSTER in writers:
            self._write(checklist.servers)
        elif waiting := list(filter(checklist.awaits_write, writers)):
            self._write(waiting)
        elif readers and self._workload.reads_consume:
            self._consume(readers, checklist)
        elif readers:
            self._read_everywhere(readers, checklist)
        elif down := self._down():
            raise self._error(f"{listed(down)} exited again after a restart", down)
        elif writers and all(row.check is not RecoveryCheck.RUNNING for row in rows):
            # A member that the leader does not list yet would stay unpaused, and replace the one under test.
            self._write_on_bare_majority(writers, checklist)
        elif self._idle_probes.are_due:
            self._probe_while_pending(rows)

    def _probe_while_pending(self, rows: Sequence[ChecklistRow]) -> None:
        """Keep the cluster busy with writes until a pending check in `rows` changes, as when a member rejoins.

        Raises RecoveryError at the deadline, which these writes do not extend.
        """
        backend = self._backend
        probes = self._idle_probes
        while set(rows) <= set(self._checklist().service_rows):
            if backend.clock.awake_s >= self._deadline_s:
                raise self._error_at(rows)
            if probes.are_due:
                probes.send(running_statuses(backend))
            backend.pass_time(backend.now_s + RETRY_RATE.pause_s)
            backend.poll_statuses(at_once=True)
        probes.finish()

    # Failures

    def _down(self) -> list[str]:
        """Return the members that are down, although this attempt has started them."""
        down = self._processes.reap()
        return [node for node in down if node in self._started and node in self._backend.membership().members]

    def _error_at(self, rows: Sequence[ChecklistRow]) -> RecoveryError:
        is_about_views = rows[0].check in (RecoveryCheck.RUNNING, *VIEW_CHECKS) and not self._down()
        if is_about_views and (error := self._error_of_views()):
            return error
        if is_about_views and rows[0].check in VIEW_CHECKS and rows[0].state is CheckState.REFUSED:
            return RecoveryError(RecoveryFailure(self._backend.now_s, summarize(rows), is_about_views=True))
        nodes = [row.subject for row in rows if row.detail == rows[0].detail and row.subject != CLUSTER]
        return self._error(summarize(rows), nodes)

    def _error_of_views(self) -> RecoveryError | None:
        backend = self._backend
        found = differing_views(backend)
        if not found:
            return None
        nodes = tuple(dict.fromkeys(node for disagreement in found for node in disagreement.nodes))
        details = views.describe_disagreements(backend.timeline, backend.membership())
        return RecoveryError(RecoveryFailure(backend.now_s, views.summary(found), nodes, details, is_about_views=True))

    def _error(
        self, reason: str, nodes: Sequence[str] = (), polled: Mapping[str, NodeStatus | None] | None = None
    ) -> RecoveryError:
        """Return a RecoveryError that lists each node's status, the affected `nodes` first in case of truncation.

        `polled` has the statuses that the reason is about. A later poll could contradict it.
        """
        self._backend.poll_statuses(at_once=True)
        statuses = {**self._backend.statuses(), **(polled or {})}.items()
        known = {node: status for node, status in statuses if status is None or status.role != UNKNOWN_ROLE}
        order = dict.fromkeys([*nodes, *known])
        details = tuple(f"{node}: {known[node] or 'no response'}" for node in order if node in known)
        return RecoveryError(RecoveryFailure(self._backend.now_s, reason, tuple(nodes), details))

    # Convergence

    def _converge(self) -> None:
        """Wait until all members have applied the same log and the configuration has their real addresses."""
        backend = self._backend
        if backend.supports("traces"):  # Such nodes must converge unaided, so the probe writes start late.
            last_deadline_s = self._deadline_s - backend.plan.settings.deadline_s
            self._convergence.probes.postpone(last_deadline_s - backend.clock.awake_s)
        else:
            self._convergence.probes.postpone()
        with ExitStack() as joins:
            corrected_s: dict[str, float] = {}
            while True:
                has_started = self._start_members()
                if not has_started and not self._misaddressed_members() and self._is_converged():
                    break
                self._check_enough_members_run()
                if backend.clock.awake_s >= self._deadline_s:
                    raise self._error_of_convergence()
                for node in self._misaddressed_members():
                    # Repeat periodically: a delayed earlier request may undo this one.
                    if backend.now_s - corrected_s.get(node, -math.inf) >= REJOIN_INTERVAL_S:
                        corrected_s[node] = backend.now_s
                        joins.enter_context(requesting(backend, "leader", Join(node), self._deadline_s))
                backend.poll_statuses()
                backend.pass_time(backend.now_s + POLL_S)
        self._check_enough_members_run()
        backend.poll_statuses(at_once=True)

    def _is_converged(self) -> bool:
        """Return whether the members have converged. A shard that the workload cannot write must have a leader."""
        backend = self._backend
        if not self._convergence.is_reached():
            return False
        return self._can_write_to_shards() or not (leaderless_shards(backend) or find_leaderless_shard(backend))

    def _can_write_to_shards(self) -> bool:
        return "workload" not in self._began.lacks and bool(shard_keys(self._backend.timeline, self._workload))

    def _start_members(self) -> bool:
        """Start the members that are down, each at most once per attempt. Return whether this call started any."""
        backend = self._backend
        down = [node for node in self._processes.reap() if node not in self._started]
        if not down:
            return False
        backend.statuses()  # The leader's members show whether a node that has exited was removed.
        members = [node for node in backend.membership().members if node in down]
        for node in members:
            self._started.add(node)
            self._processes.start(node)
            self._deadline_s = backend.deadline_s(self._timeout_s)
        return bool(members)

    def _check_enough_members_run(self) -> None:
        """Raise RecoveryError if too many nodes stay down for a wait to help."""
        last = {record.node: record for record in select(self._backend.timeline, StartSuppressed)}
        if last:  # This runs at every poll, and a membership takes several passes over the timeline.
            membership = self._backend.membership()
            if membership.lacks_majority():
                reasons = "; ".join(f"{node} {last[node].phrase}" for node in membership.held_back)
                raise self._error(f"too few nodes remain to test the recovery: {reasons}", membership.held_back)
        down = self._down()
        if 2 * len(down) >= len(self._backend.nodes):
            raise self._error(f"{listed(down)} exited again after a restart", down)

    def _error_of_convergence(self) -> RecoveryError:
        backend = self._backend
        statuses = running_statuses(backend)
        if silent := [node for node in backend.membership().members if node in statuses and not statuses[node]]:
            return self._error(f"{listed(silent)} did not respond", silent, statuses)
        if "workload" in self._began.lacks and (error := self._error_of_views()):
            return error
        leader = leader_among(statuses.values())
        if leader and not self._can_write_to_shards() and (keys := leaderless_shards(backend)):
            return self._error(f"no node leads the shard of {listed(keys)}")
        affected = sorted(lagging(statuses), key=lambda node: statuses[node] is leader)
        failure = self._error(divergence(statuses.values()), affected, statuses).failure
        behind = [status for node in affected if (status := statuses[node]) is not leader]
        if leader and behind and all(status and status.leader == leader.name for status in behind):
            failure = msgspec.structs.replace(failure, is_about_copy=True)
        return RecoveryError(failure)

    def _misaddressed_members(self) -> list[str]:
        backend = self._backend
        leader = backend.leader() if backend.supports("move") else None
        if leader is None:
            return []
        return [node for node, address in leader.addresses.items() if address != self._processes.address(node)]

    # Writes

    def _write(self, nodes: Sequence[str], key: str = "") -> bool:
        """Send each node a new write, all at once, and return whether any was acknowledged. `key` picks a shard."""
        write = self._workload.write
        assert write is not None
        self._convergence = Convergence(self._backend, self._new_probes())  # Its goal must include these writes.
        key = key or next(iter(shard_keys(self._backend.timeline, self._workload)), "")
        if key:  # The wait for convergence covers only one shard, so this one may still have an old primary.
            nodes = probe_targets(self._backend, nodes, key)
        names = [f"end-{next(self._backend.client_numbers)}" for _ in nodes]
        if "one_leader" in self._began.lacks:  # With shards, only a name that goes to all nodes surely meets its owner.
            requests = [write(key or names[0], name) for name in names]
        else:
            requests = [write(name, "kept") for name in names]
        return self._run_clients([until_done(request, lambda: False) for request in requests], nodes) > 0

    def _write_to_other_shards(self, checklist: RecoveryChecklist) -> bool:
        """Write each remaining key of the sample on its leader, and return whether there was any.

        A key without a leader, or whose write fails, is watched, so the recovery checks then require its shard to
        serve. One such key suffices for now, because many others belong to the same shard.
        """
        backend = self._backend
        write = self._workload.write
        if write is None or self._began.is_short or not self._can_write_to_shards():
            return False
        keys = [key for key in SAMPLE if key not in checklist.written_keys]
        if not keys:
            return False
        is_asynchronous = backend.guarantees.get("synchronous_replication") == "false"
        may_lose_writes = is_asynchronous and any(select(backend.timeline, FaultBegan))
        failed: list[str] = []
        keys_by_leader: dict[str, list[str]] = defaultdict(list)
        for key, leader in claimants(backend, keys):
            if leader is None or (may_lose_writes and not probe_targets(backend, [leader], key)):
                failed.append(key)
                break
            keys_by_leader[leader].append(key)

        def write_until_refused(led_keys: Sequence[str]) -> OpGenerator:
            for key in led_keys:
                operation = yield write(key, f"end-{next(backend.client_numbers)}")
                if not operation.ok:
                    failed.append(key)
                    return

        self._run_clients(list(map(write_until_refused, keys_by_leader.values())), list(keys_by_leader))
        if failed:
            watch_shard(backend, min(failed, key=keys.index))
        self._have_served_all.clear()  # The new keys must be read too.
        self._deadline_s = max(self._deadline_s, backend.deadline_s(self._timeout_s))
        return True

    def _write_on_bare_majority(self, followers: Sequence[str], checklist: RecoveryChecklist) -> None:
        """Test that `followers` replicate: pause other nodes until the quorum needs them, and then write."""
        backend = self._backend
        reported = checklist.membership.leader
        leader = reported.node if reported else self._fastest_server(checklist)
        order = list(dict.fromkeys((leader, *followers, *checklist.voters)))
        quorum = len(checklist.voters) // 2 + 1
        # If the real leader is paused, the first write may wait for it until after the deadline.
        min_attempts = 1 if reported else 2 * quorum
        needed_writers = 2 if checklist.may_be_leaderless() else 1
        writers: set[str] = set()
        with self._silenced(order[quorum:]):
            since_s = backend.now_s
            for attempts, node in enumerate(itertools.cycle(order[:quorum]), start=1):
                if node not in writers and self._write([node]):
                    writers.add(node)
                is_acknowledged = len(writers) >= needed_writers
                if is_acknowledged or (attempts >= min_attempts and backend.clock.awake_s >= self._deadline_s):
                    break
                backend.pass_time(backend.now_s + RETRY_RATE.pause_s)
            backend.timeline.record(BareMajority(backend.now_s, since_s, tuple(order[:quorum])))
        if not is_acknowledged:
            refused = [row for row in self._checklist().service_rows if row.state is CheckState.REFUSED]
            if refused:
                raise self._error_at(refused)
        self._deadline_s = backend.deadline_s(self._timeout_s)

    @contextmanager
    def _silenced(self, nodes: Sequence[str]) -> Iterator[None]:
        """Pause the nodes during the block. Stall the links of a debugged one: gdb stops at SIGSTOP, dlv ignores it."""
        backend = self._backend
        debugged = set(filter(self._processes.has_debugger, nodes))
        paused = [node for node in nodes if node not in debugged]
        links = [link for link in peer_links(backend.nodes) if not debugged.isdisjoint(link)]
        with ExitStack() as faults:
            faults.enter_context(self._processes.faults.applied(paused, NodeState(paused=True)))
            if links:
                faults.enter_context(backend.links.faults.applied(links, LinkState(cut=Mode.HOLD)))
            yield

    def _fastest_server(self, checklist: RecoveryChecklist) -> str:
        """Return the node that accepts writes and reads fastest. It probably leads, since forwarding takes time.

        Pausing the leader by mistake fails no correct system, but the election takes time and can repair a follower.
        """
        assert self._workload.read is not None
        latencies_s = dict.fromkeys(checklist.voters, math.inf)
        for write in checklist.acknowledged_writes():
            node = write.node
            for _ in range(TIMED_READS):
                read = self._backend.call(self._readers[node], node, self._workload.read(write.request.objects[0]))
                if not read.ok:
                    break
                latencies_s[node] = min(latencies_s[node], read.completed_s - read.invoked_s)
        return min(latencies_s, key=lambda node: latencies_s[node])

    # Reads

    def _read_everywhere(self, subjects: Sequence[str], checklist: RecoveryChecklist) -> None:
        reads = {node: checklist.unread(node) for node in subjects if node != CLUSTER}
        if CLUSTER in subjects:  # This also reaches the nodes that may refuse. What they serve must be right.
            for node in checklist.servers:
                reads.setdefault(node, checklist.unread_by_cluster())
        self._read(reads)

    def _compare_replicas(self, checklist: RecoveryChecklist) -> None:
        """Read each member's own copy until it agrees with the cluster, or is wrong. Raises RecoveryError if stuck."""
        if not checklist.replicas or self._began.is_short:
            return
        comparison = ReplicaComparison(self._backend, checklist, self._read_keys, self._write, self._timeout_s)
        for node, problem in comparison.run().items():
            raise RecoveryError(msgspec.structs.replace(self._error(problem, [node]).failure, is_about_copy=True))
        self._deadline_s = max(self._deadline_s, self._backend.deadline_s(self._timeout_s))

    def _consume(self, subjects: Sequence[str], checklist: RecoveryChecklist) -> None:
        """Make the next final reads of a workload whose reads remove data, such as a queue.

        `subjects` are the nodes, or `CLUSTER`, whose read check is pending. One node is read at a time, and a member
        first gets a new write to return. Serving nodes are preferred, because a read without a response may have
        consumed anything, which would mask a loss.
        """
        if CLUSTER not in subjects or not self._serving:  # Another consumer may hold messages.
            self._backend.disconnect_clients()
        if CLUSTER in subjects:
            leader = self._backend.leader()
            nodes = sorted(self._serving.intersection(checklist.servers)) or checklist.servers
            nodes = sorted(nodes, key=lambda node: leader is None or node != leader.name)
            node = nodes[next(self._rotation) % len(nodes)]
            self._read({node: checklist.unread_by_cluster()})
            return
        node = subjects[0]
        progress = set(self._progress)
        for writer in (node, *checklist.servers):
            if self._write([writer]):
                break
        while reads := self._checklist().unread(node):
            self._read({node: reads})
            if node not in self._serving or self._backend.clock.awake_s >= self._deadline_s:
                # Consume the write on another node, so that it does not count as lost. This is not progress.
                if others := self._serving - {node}:
                    self._read({min(others): reads})
                self._progress = progress
                return
            self._backend.pass_time(self._backend.now_s + POLL_S)

    def _read(self, reads: Mapping[str, Sequence[Request]]) -> None:
        """Send each node the requests in ``reads[node]``."""
        if self._workload.next_read is None:
            self._read_keys(reads)
            return
        for node, requests in reads.items():
            for request in requests:
                self._read_to_end(node, request, self._workload.next_read)

    def _read_keys(self, reads: Mapping[str, Sequence[Request]]) -> list[Operation]:
        """Send the reads in parallel, and return the served ones. Give up on a node once it serves none of a batch."""
        served: list[Operation] = []
        unsent = {node: iter(requests) for node, requests in reads.items() if requests}
        have_served = set(unsent)

        def read_until_refused(node: str) -> OpGenerator:
            for request in unsent[node]:
                operation = yield request
                if not operation.ok:
                    return
                served.append(operation)
                have_served.add(node)
                if node not in self._have_served_all:
                    self._progress.add((node, msgspec.json.encode(request)))

        while have_served:  # One refusal must not hide what the node has under other keys.
            nodes: list[str] = []
            for node in sorted(have_served):
                reader_count = min(length_hint(unsent[node]), MAX_READERS)
                nodes += [node] * reader_count
            have_served.clear()
            self._run_clients([read_until_refused(node) for node in nodes], nodes)
        return served

    def _read_to_end(self, node: str, request: Request | None, next_read: NextRead) -> None:
        """Page through a log or queue on `node`, until its end, a failed read, or a timeout without new data."""
        backend = self._backend
        until_s = backend.clock.awake_s + self._timeout_s
        while request is not None and backend.clock.awake_s < until_s:
            op = backend.call(self._readers[node], node, request)
            if not op.ok:
                self._serving.discard(node)
                if self._workload.reads_consume:  # The connection may still hold a message.
                    backend.disconnect_clients()
                return
            self._serving.add(node)
            step = (node, msgspec.json.encode([request, self._workload.reads_consume and op.value]))
            if step not in self._progress and node not in self._have_served_all:
                self._progress.add(step)
                until_s = backend.clock.awake_s + self._timeout_s
            request = next_read(op)

    def _run_clients(self, clients: Sequence[OpGenerator], nodes: Sequence[str]) -> int:
        """Run ``clients[i]`` on ``nodes[i]`` until all have ended, and return the number of acknowledged writes."""
        finished: list[OpGenerator] = []

        def until_finished(client: OpGenerator) -> OpGenerator:
            yield from client
            finished.append(client)

        if not clients:
            return 0
        group = self._backend.client_group(map(until_finished, clients), nodes, Rate(0))
        group.start(at_once=True)
        while not (group.idle and len(finished) == len(clients)):
            self._backend.pass_time(self._backend.now_s + POLL_S / 10)
        return group.acknowledged()
