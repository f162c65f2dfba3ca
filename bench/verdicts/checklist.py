"""The table of recovery checks that a run must pass to be VALID. A pure function of the evidence.

Since the last fault, each member must be running, take part in a new write, and serve every acknowledged object,
and its own copy must have been compared. All members must list each other, and name one leader. After rounds, all of
that follows a restart of all nodes. Every client function must have succeeded once, and every round of the case must
have been run. The recovery phase sends requests until no check is pending, and `recovery_checks_pass` then reports the
results.
"""

import bisect
import math
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from enum import StrEnum
from functools import cached_property, partial
from typing import NamedTuple

from bench.checkers.notes import has_expected_log_line, how_to_exclude_replica
from bench.checkers.outages.followers import followers_serve
from bench.checkers.outages.liveness import healed_s, service_recovers
from bench.core import timeline
from bench.core.analysis import views
from bench.core.analysis.membership import Membership, MemberState
from bench.core.analysis.periods import awake_between, down_periods
from bench.core.analysis.views import Disagreement
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request
from bench.core.timeline import RecoveryBegan, RecoveryFinished, ViewsPolled
from bench.core.verdict import CheckResult, Remedy, Verdict
from bench.core.workload import Workload, each_served, shard_keys
from bench.workloads import WORKLOADS
from bench.workloads.key_value import KEY_VALUE
from faults.phrases import counted, listed

CHECK = "recovery_checks_pass"
CLUSTER = "the cluster"
NO_LOCAL_READS = "no local reads"
EXCLUDED_REPLICA = "excluded by the system config or the test"
"""The `rule` of a skipped comparison: the system has no local reads, or the node is declared to differ."""
ALREADY_INVALID = "the run was already INVALID"
NOT_COMPARED = "did not have its own copy compared"
RESTART_OF_ALL = ("kill", "restart", "full_restart")
"""The capabilities required to kill and restart the whole cluster."""
BROKEN_AFTER_OWN_ERRORS = 3
"""A client function is broken after this many errors that no other function gets. One or two may be chance."""
BROKEN_AFTER_FAILURES = 20
"""A higher threshold for other failures, which are often legitimate, as when compare-and-sets race."""
AGREEMENT_S = 3.0
"""Several periods of a typical failure detector. A low timeout scale does not shorten it, or it could hide a flap."""
NEARBY_S = 1.0
"""A node that serves another request this close to a failure was in service."""


class RecoveryCheck(StrEnum):
    RUNNING = "is running"
    WRITE = "takes part in a new write"
    READ = "serves everything"
    COPY = "has its own copy compared"
    MEMBERS = "agrees on its members"
    LEADER = "agrees on its leader"
    RESTART = "returns from a restart of all nodes"
    FUNCTION = "succeeds once"
    ROUNDS = "runs every round"


class CheckState(StrEnum):
    MET = "met"
    REFUSED = "refused"
    INCONCLUSIVE = "inconclusive"
    SKIPPED = "skipped"
    """The check does not apply to this system or this kind of run."""
    OMITTED = "omitted"
    """The check applies, but a run that has already failed makes it only for a diagnosis."""


class ChecklistRow(NamedTuple):
    subject: str
    """A node, `CLUSTER` or a client function."""
    check: RecoveryCheck
    state: CheckState
    detail: str
    """The evidence, or why there is none."""

    @property
    def is_open(self) -> bool:
        return self.state in (CheckState.REFUSED, CheckState.INCONCLUSIVE)


Result = tuple[CheckState, str]
VIEW_CHECKS = (RecoveryCheck.MEMBERS, RecoveryCheck.LEADER)
SERVICE_CHECKS = (RecoveryCheck.WRITE, RecoveryCheck.READ, RecoveryCheck.FUNCTION, *VIEW_CHECKS)
SERVING_STATES = (MemberState.MEMBER, MemberState.DAMAGED)
ADVICE = {
    RecoveryCheck.FUNCTION: "its checks tested nothing, so fix the client, or use a version that the client supports",
    RecoveryCheck.ROUNDS: "the system may only be slow",
}
STOP_CAUSES = {
    timeline.StopCause.ERROR: "the error of a round",
    timeline.StopCause.INVALID: "an INVALID",
    timeline.StopCause.VIOLATION: "a violation",
    timeline.StopCause.IGNORED: "an ignored failure",
}
BY_DESIGN = 'if it never serves, list it in `learners` of [status], or add served_by = "leader"'
LIST_LIVE_MEMBERS = "let `members` return only the nodes that count as alive, or wait with `wait_until_dropped`"
NEEDS_PAUSE = "this check must pause other nodes; the system config or the case leaves that out"
REPORT_IT = "the recovery phase omitted this step, which is a bug in the bench; please report it"


class RecoveryChecklist:
    """The checks that a healed cluster must pass, such as a write and a read on each member.

    They are evaluated on the evidence so far. `began` is the start record of the recovery phase.
    """

    def __init__(self, evidence: Evidence, began: RecoveryBegan, workload: Workload) -> None:
        self._evidence = evidence
        self._began = began
        self._workload = workload
        self._starts = {start.node: start for start in evidence.records(timeline.Started)}
        self._down = {period.target for period in down_periods(evidence) if math.isinf(period.until_s)}
        self._unread: dict[tuple[str, ...], Sequence[Request]] = {}
        self._freezes = list(evidence.records(timeline.BenchFroze))
        self.membership = Membership.of(evidence)
        self.since_s = max(began.at_s, healed_s(evidence))
        recent = [op for op in _recovery_operations(began, evidence) if op.invoked_s >= self.since_s]
        self._writes = [op for op in recent if workload.write and op.request.access is Access.WRITE]
        not_reads = (Access.ADMIN, Access.WRITE) if workload.write else (Access.ADMIN,)
        self.reads = [op for op in recent if op.request.access not in not_reads]
        for comparison in evidence.records(timeline.ReplicasCompared):  # A node in service may refuse local reads.
            self.reads = [op for op in self.reads if not comparison.since_s <= op.invoked_s < comparison.at_s]
        serving = (node for node, state in self.membership.items() if state in SERVING_STATES)
        self.servers = [node for node in serving if self._starts[node].has_clients and node not in self._down]
        """The nodes to which the recovery phase sends requests."""
        leader = self.membership.leader
        self.voters = leader.voters if leader else tuple(self.membership)

    def rows(self) -> list[ChecklistRow]:
        rows = list(self.service_rows)
        rows += [ChecklistRow(node, RecoveryCheck.COPY, *self._copy(node)) for node in self.replicas]
        rows += [ChecklistRow(node, RecoveryCheck.RESTART, *self._restart(node)) for node in self.membership.members]
        for node, member_state in self.membership.items():
            if member_state is not MemberState.MEMBER:
                rows.append(ChecklistRow(node, RecoveryCheck.RUNNING, CheckState.SKIPPED, f"is {member_state}"))
        called = {op.request.function for op in self._evidence.history}
        for function in self._began.functions:
            if function not in called:
                rows.append(ChecklistRow(function, RecoveryCheck.FUNCTION, CheckState.SKIPPED, "no client called it"))
        has_rounds = any(self._evidence.records(timeline.RoundsPlanned))
        return [*rows, *function_rows(self._evidence, counts_refusals=has_rounds), *_round_rows(self._evidence)]

    @cached_property
    def service_rows(self) -> list[ChecklistRow]:
        """The checks that the cluster is in service: each member runs, writes, reads, and agrees with the others."""
        members = self.membership.members
        return [
            *(ChecklistRow(node, RecoveryCheck.RUNNING, *self._running(node)) for node in members),
            ChecklistRow(CLUSTER, RecoveryCheck.WRITE, *self._cluster_write()),
            *(ChecklistRow(node, RecoveryCheck.WRITE, *self._write(node)) for node in members),
            ChecklistRow(CLUSTER, RecoveryCheck.READ, *self._cluster_read()),
            *(ChecklistRow(node, RecoveryCheck.READ, *self._read(node)) for node in members),
            ChecklistRow(CLUSTER, RecoveryCheck.MEMBERS, *self._members()),
            ChecklistRow(CLUSTER, RecoveryCheck.LEADER, *self._views("leader", views.of_leader)),
        ]

    @cached_property
    def replicas(self) -> list[str]:
        """The members whose own copies of the keys are compared. Empty for a single node, and for other workloads."""
        members = [node for node in self.servers if node in self.membership.members]
        has_keys = self._workload.read_copy is not None and "workload" not in self._began.lacks
        return members if has_keys and len(members) > 1 else []

    @cached_property
    def written_keys(self) -> set[str]:
        """The keys that have an acknowledged write in this recovery phase."""
        return {key for op in self._writes if op.ok for key in op.request.objects}

    @cached_property
    def unwritten_shards(self) -> list[str]:
        """One key of each watched shard that has acknowledged no write in this recovery phase. Empty without shards."""
        return [key for key in shard_keys(self._evidence.timeline, self._workload) if key not in self.written_keys]

    def unread(self, *nodes: str) -> Sequence[Request]:
        """Return the reads still needed to verify the written data: those that none of `nodes` served since healing."""
        if "workload" in self._began.lacks:
            return ()
        if nodes not in self._unread:
            self._unread[nodes] = self._workload.unread(self._evidence, nodes, self.since_s)
        return self._unread[nodes]

    def unread_by_cluster(self) -> Sequence[Request]:
        """Return the data-verifying reads that no node has served, or else a linearizable read until one succeeds."""
        unread = self.unread(*self.servers) or self._unread_since_pauses
        has_linearizable = any(op.ok and op.request.access is Access.LINEARIZABLE_READ for op in self.reads)
        if unread or has_linearizable or self._workload.read is None:
            return unread
        name = next((op.request.objects[0] for op in self._writes if op.ok), "end")
        return [self._workload.read(name)]

    @cached_property
    def _unread_since_pauses(self) -> Sequence[Request]:
        """The reads to repeat after the last pause, which may have replaced an unreported leader with a broken one."""
        resumed_s = max((bare.at_s for bare in self._evidence.records(timeline.BareMajority)), default=-math.inf)
        if resumed_s < self.since_s or "leader" not in self._began.lacks:
            return ()
        if any(self._write(node)[0] in (CheckState.REFUSED, CheckState.INCONCLUSIVE) for node in self.servers):
            return ()  # Further pauses follow.
        return self._workload.unread(self._evidence, tuple(self.servers), resumed_s)

    def awaits_write(self, node: str) -> bool:
        """Return whether the recovery phase still has to send `node` a write.

        That is so if none was sent yet, or if the node has refused although other followers accept writes.
        """
        own = [op for op in self._writes if op.node == node]
        return not own or (not any(op.ok for op in own) and self._must_serve(own[-1]))

    def acknowledged_writes(self) -> list[Operation]:
        """Return the last write that each node has acknowledged in this recovery phase."""
        return list({op.node: op for op in self._writes if op.ok}.values())

    def may_be_leaderless(self) -> bool:
        """Return whether each node may coordinate writes. Its own write does not prove that it responds to peers."""
        if self.membership.leader is not None or len(self.voters) == 1:
            return False
        return set(self.voters) <= {op.node for op in self.acknowledged_writes() if self._must_serve(op)}

    # Cluster checks

    def _cluster_write(self) -> Result:
        if why := self._why_no_write():
            return CheckState.SKIPPED, why
        for key in self.unwritten_shards:
            reasons = sorted({op.reason for op in self._writes if key in op.request.objects})
            if not reasons:
                return CheckState.INCONCLUSIVE, f"was sent no new write for the shard of the key {key}"
            return CheckState.REFUSED, f"acknowledged no new write for the shard of the key {key} ({reasons[0]})"
        for op in self._writes:
            if op.ok:
                return CheckState.MET, f"{op.node} acknowledged one at {op.completed_s:.4f}"
        if not self._writes:
            return CheckState.INCONCLUSIVE, "was sent no new write"
        leader = self.membership.leader and self.membership.leader.node
        last = max(self._writes, key=lambda op: (op.node == leader, op.invoked_s))
        return CheckState.REFUSED, f"acknowledged no new write ({last.node}: {last.reason})"

    def _cluster_read(self) -> Result:
        if why := self._why_no_read():
            return CheckState.SKIPPED, why
        if unread := self.unread_by_cluster():
            return _missing_reads(unread, self.reads)
        return CheckState.MET, "some node served each read"

    def _views(self, part: str, compare: Callable[[ViewsPolled, Sequence[str]], Iterable[Disagreement]]) -> Result:
        """Check that all members report the same `part`, "leader" or "members". `compare` finds their differences."""
        evidence = self._evidence
        if part in self._began.lacks:
            return CheckState.SKIPPED, f"the system config has no `{part}`"
        members = [node for node in self.membership.with_clients if node not in self._down]
        damaged = self.membership.damaged_members
        needed_s = agreement_s(evidence, self._began)
        result = CheckState.INCONCLUSIVE, f"did not report its {part} on every member"
        agreed: ViewsPolled | None = None
        last_leaders: set[str] = set()
        for polled in evidence.records(ViewsPolled):
            if polled.since_s < self.since_s or not views.is_complete(polled, members):
                continue
            nodes = views.compared_nodes(polled, members, damaged)
            if found := views.summary(compare(polled, nodes)):
                result = CheckState.REFUSED, f"did not agree on its {part}: {found}"
                agreed = None
            elif reporting := [view.node for view in polled.views if getattr(view, part) is not None]:
                leaders = views.leaders(polled, nodes)
                if agreed and part == "leader" and leaders != last_leaders:
                    result = CheckState.REFUSED, f"kept no leader for {needed_s:g} s"
                    agreed = None
                agreed, last_leaders = agreed or polled, leaders
                if awake_between(self._freezes, agreed.at_s, polled.at_s) >= needed_s:
                    return CheckState.MET, f"as reported by {listed(reporting)} at {polled.at_s:.4f}"
        return result

    def _members(self) -> Result:
        state, detail = self._views("members", partial(views.of_members, removed=self.membership.removed))
        if state is CheckState.MET and views.have_ignored_partition(self._evidence):
            return CheckState.SKIPPED, "had lists of members that never changed, not even during a partition"
        return state, detail

    def _why_no_write(self) -> str | None:
        if "workload" in self._began.lacks:
            return "the system config has no workload"
        return None if self._workload.write else f"the workload {self._workload.name} has no single write"

    def _why_no_read(self) -> str | None:
        if "workload" in self._began.lacks:
            return "the system config has no workload"
        if self._workload.reads_consume and self._began.precedes_restart:
            return "the reads would remove the data before the restart of all nodes tests it"
        if not self._workload.write and not self.reads and not self.unread(*self.servers):
            return f"the workload {self._workload.name} has no final reads"
        return None

    # Member checks

    def _running(self, node: str) -> Result:
        leader = self.membership.leader
        if node in self._down:
            return CheckState.REFUSED, "exited again after a restart"
        is_unlisted = (
            bool(self.membership.listed) and node not in self.membership.listed and self._starts[node].has_clients
        )
        if leader and is_unlisted and node != leader.node:
            detail = f"is not among the members of the leader {leader.node}, and no request removed it"
            return CheckState.REFUSED, detail
        return CheckState.MET, f"since {self._starts[node].at_s:.4f}"

    def _write(self, node: str) -> Result:
        """Check that the node accepts a new write if followers do, and that it replicates one."""
        if why := self._why_no_write() or self._why_no_requests(node):
            return CheckState.SKIPPED, why
        own = [op for op in self._writes if op.node == node]
        if not own:
            return CheckState.INCONCLUSIVE, "was sent no new write"
        if self.awaits_write(node):
            others = ", although other nodes do" if self.acknowledged_writes() else ""
            return CheckState.REFUSED, f"acknowledged no new write{others} ({own[-1].reason})"
        if not self.acknowledged_writes():
            return CheckState.INCONCLUSIVE, "could not be checked, because no node acknowledged a new write"
        return self._replication(node)

    def _replication(self, node: str) -> Result:
        """Check that a new write has reached the node, by the cheapest evidence that the system offers."""
        # The node has reported the leader's applied index after the write.
        written_s = min(op.completed_s for op in self._writes if op.ok)
        for converged in self._evidence.records(timeline.Converged):
            if converged.since_s >= written_s and node in converged.nodes:
                return CheckState.MET, f"had applied it by {converged.at_s:.4f}"

        # A leader has no other node to forward its write to.
        leader = self.membership.leader
        has_acknowledged = any(op.node == node for op in self.acknowledged_writes())
        if leader and node == leader.node and has_acknowledged:
            return CheckState.MET, "acknowledged it as the leader"

        # In these systems a node never forwards a read, so its final reads show what it has.
        guarantees = self._evidence.guarantees
        if guarantees.get("served_by") == "own-copy" or guarantees.get("consistency") == "eventual":
            if self.unread(node):
                return CheckState.SKIPPED, "its reads decide whether it has the write"
            return CheckState.MET, "returned it from its own copy"

        # Any other response proves nothing about this node, which may have forwarded the request.
        # The last resort is to pause other nodes, until no write can commit without this one.
        if why := self._why_no_bare_majority(node):
            return CheckState.SKIPPED, why
        if self._began.is_short:
            return CheckState.OMITTED, "the run had already failed, so the recovery phase paused no nodes"
        return self._write_on_bare_majority(node)

    def _why_no_bare_majority(self, node: str) -> str | None:
        """Return why the bench cannot test `node` by pausing others until a quorum needs it, or None."""
        lacks = self._began.lacks
        if not any(self._evidence.records(timeline.FaultBegan)):
            return "the run had no fault"
        if self._evidence.guarantees.get("synchronous_replication") == "false":
            return "no write waits for a replica, and it reports no applied index"
        is_one_group = "one_leader" not in lacks and "identical_nodes" not in lacks
        if not (is_one_group and node in self.voters and set(self.voters) <= set(self.membership.members)):
            return "no known majority needs it, and it reports no applied index"
        if self.membership.leader is None and self._workload.read is None:
            return "with this workload, the check needs `leader` in the system config"
        if self._expects_outage_at_pause():
            return "a pause of other nodes could cause an outage that `expected` declares"
        return NEEDS_PAUSE if "pause" in lacks else None

    def _expects_outage_at_pause(self) -> bool:
        """Return whether a node is out by design, or a pause may hit an unreported leader whose loss is an outage."""
        evidence = self._evidence
        outages = [entry for entry in evidence.expected if entry.outage]
        lasting = (entry for entry in outages if entry.log and entry.until == "restart")
        if any(has_expected_log_line(entry, evidence, self.voters, self.since_s, self.since_s) for entry in lasting):
            return True
        return self.membership.leader is None and any(entry.fault in ("", "cut", "kill", "pause") for entry in outages)

    def _write_on_bare_majority(self, node: str) -> Result:
        majorities = [record for record in self._evidence.records(timeline.BareMajority) if node in record.nodes]
        tried = [op for op in self._writes for bare in majorities if bare.since_s <= op.invoked_s <= bare.at_s]
        writers = set(majorities[-1].nodes if majorities else ())
        if self.may_be_leaderless() and any(op.ok for op in tried):
            tried = [op for op in tried if op.node != node]
            writers.discard(node)
        for op in tried:
            if op.ok:
                return CheckState.MET, f"the majority of the write at {op.completed_s:.4f} needed it"
        if not tried:
            return CheckState.INCONCLUSIVE, "was not needed for the majority of a new write"
        failure = f"{listed(sorted(writers))} acknowledged no write"
        if paused := sorted(set(self.voters).difference(majorities[-1].nodes)):
            failure = f"with {listed(paused)} paused by the bench, {failure}"
        # Without a leader, the fault can be that of any node of this majority.
        problem = "was in a majority that failed" if self.may_be_leaderless() else "did not complete a majority"
        detail = f"{problem}: {failure} ({tried[-1].reason})"
        if any(self._evidence.records(timeline.Evicted)):
            detail += "; if a member has returned as a learner, report it in `learners` of [status]"
        return CheckState.REFUSED, detail

    def _read(self, node: str) -> Result:
        if why := self._why_no_read() or self._why_no_requests(node):
            return CheckState.SKIPPED, why
        own = [op for op in self.reads if op.node == node]
        unread = self.unread(node)
        if not unread:
            return CheckState.MET, f"served {counted(sum(op.ok for op in own), 'read')}"
        refusals = [op for op in own if not op.ok]
        if refusals and not self._must_serve(refusals[-1]):
            return CheckState.SKIPPED, "refuses or redirects reads that another node serves"
        state, detail = _missing_reads(unread, own)
        served = (op for op in self._evidence.history if op.ok and op.node == node)
        if refusals and not any(op.request.function == refusals[-1].request.function for op in served):
            detail += ", nor any such read before; " + BY_DESIGN
        return state, detail

    def _copy(self, node: str) -> Result:
        if self._began.is_short:
            return CheckState.OMITTED, "the run had already failed"
        if node in self.membership.excluded_replicas:
            return CheckState.SKIPPED, EXCLUDED_REPLICA
        comparisons = list(self._evidence.records(timeline.ReplicasCompared))
        if comparisons and comparisons[-1].since_s >= self._began.at_s:
            last = comparisons[-1]
            if node in last.nodes:
                return CheckState.MET, f"by {last.at_s:.4f}"
            reason = dict(last.skipped).get(node)
            if reason == ALREADY_INVALID:
                return CheckState.OMITTED, reason
            if reason:
                return CheckState.SKIPPED if "local_reads" in self._began.lacks else CheckState.INCONCLUSIVE, reason
        return CheckState.INCONCLUSIVE, NOT_COMPARED

    def _restart(self, node: str) -> Result:
        if not any(self._evidence.records(timeline.RoundsPlanned)):
            return CheckState.SKIPPED, "only the cases of `explore` end with that restart"
        if set(RESTART_OF_ALL).intersection(self._began.lacks):
            return CheckState.SKIPPED, "the system config or the case leaves that restart out"
        if cause := _cause_of_early_end(self._evidence):
            return CheckState.SKIPPED, f"{cause} has ended the run before that restart"
        if self._began.precedes_restart:
            return CheckState.INCONCLUSIVE, "did not get past the recovery phase before that restart"
        announced = (began.at_s for began in self._evidence.records(RecoveryBegan) if began.precedes_restart)
        if self._starts[node].at_s < max(announced, default=math.inf):
            return CheckState.INCONCLUSIVE, "was not restarted with all other nodes"
        return self._running(node)

    def _why_no_requests(self, node: str) -> str | None:
        return None if self._starts[node].has_clients else f"no client connects to the role {self._starts[node].role}"

    def _must_serve(self, refused: Operation) -> bool:
        """Return whether a node must serve a request that it has refused. In many systems, only a leader does."""
        leader = self.membership.leader
        is_learner = leader is not None and refused.node in leader.learners
        if refused.response.redirect_to or is_learner or "one_leader" in self._began.lacks:
            return False
        recent = self._writes if refused in self._writes else self.reads
        if any(op.response.redirect_to for op in recent):  # Then a follower in service would redirect too.
            return True
        return followers_serve(refused, self._evidence, self.since_s)


def agreement_s(evidence: Evidence, began: RecoveryBegan) -> float:
    """Return for how many seconds the nodes must agree on the members and the leader, to rule out flapping.

    Without a workload, the result also covers the time that nodes take to notice a fault. With one, it is 0 unless
    a node has dropped a member from its list, because a new write shows that the links work.
    """
    if "workload" in began.lacks and any(evidence.records(timeline.FaultBegan)):
        return max(AGREEMENT_S, evidence.settings.deadline_s / 2)
    return AGREEMENT_S if evidence.derive(views.have_dropped_a_member) else 0.0


def _missing_reads(unread: Sequence[Request], sent: Sequence[Operation]) -> Result:
    reads = unread[0].describe_with_sequence()
    if len(unread) > 1:
        reads += f" and {counted(len(unread) - 1, 'more read')}"
    if not sent:
        return CheckState.INCONCLUSIVE, f"was not sent {reads}"
    last = next((op for op in reversed(sent) if op.request == unread[0]), sent[-1])
    return CheckState.REFUSED, f"did not serve {reads} ({last.reason or 'its responses stayed incomplete'})"


# Checks on the whole run


def function_rows(evidence: Evidence, *, counts_refusals: bool) -> Iterator[ChecklistRow]:
    """Yield whether each called client function, such as `cas`, ever succeeded. A broken one silently tests nothing.

    Without `counts_refusals`, no number of refusals makes a function broken, because a test may expect each of them.
    """
    calls: dict[str, list[Operation]] = defaultdict(list)
    for op in evidence.history:
        if op.request.access is not Access.ADMIN:
            calls[op.request.function].append(op)
    for function, ops in calls.items():
        total = counted(len(ops), "call")
        if successes := sum(op.ok for op in ops):
            yield ChecklistRow(function, RecoveryCheck.FUNCTION, CheckState.MET, f"{successes} of {total}")
        else:
            error = statistics.mode(op.reason for op in ops)
            failures = [op for op in ops if counts_refusals or op.outcome is not Outcome.FAILED]
            state = CheckState.INCONCLUSIVE if failures and _is_broken(failures, evidence) else CheckState.SKIPPED
            yield ChecklistRow(function, RecoveryCheck.FUNCTION, state, f"never succeeded in {total} ({error})")
    digested = {digest.node for digest in evidence.records(timeline.StateDigest)}
    for failure in evidence.records(timeline.DigestFailed):
        if failure.node in Membership.of(evidence).members and failure.node not in digested:
            detail = f"never succeeded on {failure.node} ({failure.reason})"
            yield ChecklistRow("digest", RecoveryCheck.FUNCTION, CheckState.INCONCLUSIVE, detail)
            return
    if digested:
        yield ChecklistRow("digest", RecoveryCheck.FUNCTION, CheckState.MET, f"on {listed(sorted(digested))}")


def _is_broken(failures: Sequence[Operation], evidence: Evidence) -> bool:
    """Return whether a client function that never succeeded has enough unexplained `failures` to count as broken.

    An error on a node that was out of service proves nothing: a test may call the function only on a minority.
    """
    served_s: dict[tuple[str, Access], list[float]] = defaultdict(list)
    for op in sorted(evidence.history, key=lambda op: op.completed_s):
        if op.ok:
            served_s[op.node, op.request.access].append(op.completed_s)

    def was_in_service(op: Operation) -> bool:
        times_s = served_s[op.node, op.request.access]
        edges_s = (op.invoked_s - NEARBY_S, op.invoked_s, op.invoked_s + NEARBY_S)
        before, now, after = (bisect.bisect(times_s, edge_s) for edge_s in edges_s)
        return before < now < after

    has_no_fault = not any(evidence.records(timeline.FaultBegan))
    errors = [op for op in failures if not op.is_final and not op.response.redirect_to]
    unexplained = [op for op in errors if has_no_fault or was_in_service(op)]
    # An error that other functions get too, such as "no leader", may come from a short election.
    common = {op.reason for op in evidence.history if op.request.function != failures[0].request.function}
    if sum(op.reason not in common for op in unexplained) >= BROKEN_AFTER_OWN_ERRORS:
        return True
    return len(unexplained) + sum(op.is_final for op in failures) >= BROKEN_AFTER_FAILURES


def _cause_of_early_end(evidence: Evidence) -> str:
    """Return a phrase for the failure that stopped the rounds early, such as "an INVALID", or "" if none did."""
    causes = (stopped.cause for stopped in evidence.records(timeline.RoundsStopped) if stopped.cause)
    return next((STOP_CAUSES[cause] for cause in causes), "")


def _round_rows(evidence: Evidence) -> Iterator[ChecklistRow]:
    executed = len(list(evidence.records(timeline.RoundEnded)))
    why = next((stopped.why for stopped in evidence.records(timeline.RoundsStopped)), "")
    for planned in evidence.records(timeline.RoundsPlanned):
        if executed < planned.count and not _cause_of_early_end(evidence):
            detail = f"ran only {executed} of {planned.count} rounds: {why}"
            yield ChecklistRow(CLUSTER, RecoveryCheck.ROUNDS, CheckState.INCONCLUSIVE, detail)
        elif why:
            yield ChecklistRow(CLUSTER, RecoveryCheck.ROUNDS, CheckState.SKIPPED, f"stopped early: {why}")
        else:
            yield ChecklistRow(CLUSTER, RecoveryCheck.ROUNDS, CheckState.MET, counted(executed, "round"))


# The verdict


def finished_recovery(evidence: Evidence) -> tuple[RecoveryBegan, RecoveryFinished] | None:
    """Return the start and end records of the last recovery phase, or None if it is missing or unfinished."""
    records = [record for record in evidence.timeline if isinstance(record, RecoveryBegan | RecoveryFinished)]
    match records[-2:]:
        case [RecoveryBegan() as began, RecoveryFinished() as finished]:
            return began, finished
    return None


def recovery_checks(evidence: Evidence) -> list[ChecklistRow]:
    """Return the checklist rows as of the end of the last recovery phase, or none if that phase is unfinished."""
    recovery = finished_recovery(evidence)
    if recovery is None:
        return []
    began, finished = recovery
    evidence = evidence.until(finished.at_s)
    return RecoveryChecklist(evidence, began, WORKLOADS.get(began.workload) or _users_workload(began, evidence)).rows()


def _recovery_operations(began: RecoveryBegan, evidence: Evidence) -> Iterator[Operation]:
    """Yield the recovery phase's operations, except the extra writes that only prompt an idle cluster to progress."""
    probes = {probe.client for probe in evidence.records(timeline.Probed)}
    return (op for op in evidence.history if op.client >= began.first_client and op.client not in probes)


def _users_workload(began: RecoveryBegan, evidence: Evidence) -> Workload:
    """Return a stand-in for a user-defined workload, whose code is not part of the evidence.

    Its final reads are those that the recovery phase has sent.
    """
    sent = (op.request for op in _recovery_operations(began, evidence))
    reads = list(dict.fromkeys(request for request in sent if request.access is not Access.ADMIN))
    return replace(
        KEY_VALUE[0], name=began.workload, write=None, read=None, read_copy=None, unread=each_served(lambda _: reads)
    )


def recovery_checks_pass(evidence: Evidence) -> list[CheckResult]:
    """Check that every member has passed its recovery checks since the last fault.

    A refused check is an OUTAGE, and an inconclusive one is an ERROR or UNKNOWN. Checks that do not apply are listed as
    skipped. A run without a recovery phase has no results here, and is never VALID.
    """
    rows = recovery_checks(evidence)
    if not rows:
        return []
    *_, ended = evidence.records(RecoveryFinished)
    mistakes = [
        record.config_mistake for record in evidence.records(timeline.ReplicasCompared) if record.config_mistake
    ]
    refused = _in_state(rows, CheckState.REFUSED)
    inconclusive = _in_state(rows, CheckState.INCONCLUSIVE)
    skipped = _in_state(rows, CheckState.SKIPPED, CheckState.OMITTED)

    if mistakes:
        result = CheckResult(CHECK, Verdict.ERROR, mistakes[0])
    elif reason := _why_undecidable(ended):
        result = CheckResult(CHECK, Verdict.UNKNOWN, reason)
    elif ended.failure and (refused or inconclusive):
        if service_recovers(evidence).verdict is Verdict.OUTAGE:  # That result has the row, and the outage's length.
            return list(_skipped(skipped))
        # The failure is waived or unproven, but a run that ends with unchecked members has not earned VALID.
        reason = f"{summarize(refused or inconclusive)}; this may be by design, but some members were not checked"
        result = CheckResult(CHECK, Verdict.ERROR, reason)
    elif refused:
        result = CheckResult(CHECK, Verdict.OUTAGE, summarize(refused), ended.at_s, since_s=ended.since_s)
    elif inconclusive:
        result = _inconclusive_result(inconclusive)
    elif views.have_ignored_partition(evidence) and not _has_served(rows):
        # Lists of members that never change would agree in a broken cluster too, and nothing else was checked.
        unchanged = [row for row in rows if row.check is RecoveryCheck.MEMBERS]
        result = CheckResult(CHECK, Verdict.UNKNOWN, f"{summarize(unchanged)}; {LIST_LIVE_MEMBERS}")
    else:
        result = _valid_result(rows, len(skipped))
    return [result, *_skipped(skipped)]


def _in_state(rows: Sequence[ChecklistRow], *states: CheckState) -> list[ChecklistRow]:
    return [row for row in rows if row.state in states]


def _has_served(rows: Sequence[ChecklistRow]) -> bool:
    return any(row.check in SERVICE_CHECKS for row in _in_state(rows, CheckState.MET))


def _why_undecidable(ended: RecoveryFinished) -> str | None:
    """Return why a failure of this recovery phase says nothing about the system, or None."""
    if ended.failure is None:
        return None
    if ended.outcome is timeline.RecoveryOutcome.NO_MAJORITY:  # The test has stopped nodes that cannot restart.
        return f"{ended.failure.reason}; stop fewer nodes"
    if ended.outcome is timeline.RecoveryOutcome.CUT_SHORT:  # The cluster did not get its whole deadline.
        return f"the recovery phase was cut short after a failure: {ended.failure.reason}"
    return None


def _inconclusive_result(rows: Sequence[ChecklistRow]) -> CheckResult:
    if all(row.check is RecoveryCheck.COPY and row.detail != NOT_COMPARED for row in rows):
        reason = f"a node's own copy was not compared: {summarize(rows)}; {how_to_exclude_replica(rows[0].subject)}"
        return CheckResult(CHECK, Verdict.UNKNOWN, reason)
    reason = f"{summarize(rows)}; {ADVICE.get(rows[0].check, REPORT_IT)}"
    if all(row.check is RecoveryCheck.ROUNDS for row in rows):  # A round's wait has timed out, with no outage proven.
        return CheckResult(CHECK, Verdict.UNKNOWN, reason, remedies=(Remedy.TIMEOUT_SCALE,))
    return CheckResult(CHECK, Verdict.ERROR, reason)


def _valid_result(rows: Sequence[ChecklistRow], skipped: int) -> CheckResult:
    members = sorted(row.subject for row in rows if row.check is RecoveryCheck.RESTART)
    counts = f"{len(rows) - skipped} met"
    if skipped:
        counts += f" and {skipped} skipped"
    return CheckResult(CHECK, Verdict.VALID, f"{counts}, with the members {', '.join(members)}")


def summarize(rows: Sequence[ChecklistRow]) -> str:
    """Describe the first row and all rows with the same `detail`, as in "n1 and n2 exited again after a restart"."""
    subjects = dict.fromkeys(row.subject for row in rows if row.detail == rows[0].detail)
    return f"{CLUSTER if CLUSTER in subjects else listed(list(subjects))} {rows[0].detail}"


def _skipped(rows: Sequence[ChecklistRow]) -> Iterator[CheckResult]:
    groups: dict[tuple[RecoveryCheck, CheckState, str], list[str]] = defaultdict(list)
    for row in rows:
        groups[row.check, row.state, row.detail].append(row.subject)
    for (check, state, detail), subjects in groups.items():
        result = CheckResult(f"recovery check '{check}'", Verdict.SKIPPED, f"{listed(subjects)}: {detail}")
        if check is RecoveryCheck.COPY and state is CheckState.SKIPPED:
            result = replace(result, rule=EXCLUDED_REPLICA if detail == EXCLUDED_REPLICA else NO_LOCAL_READS)
        yield result
