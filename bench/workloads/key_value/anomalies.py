"""Classification of a wrong read as a named anomaly, based on the key's other reads.

Most wrong reads return an old value, and the later reads of the key decide the name:

* *lost write*: the key ends with the old value, in the recovery phase or on the node that acknowledged the write.
* *replicas differ*: the read's node ends with the old value, while others have a newer one.
* *stale read*: the old value does not stay.
* *lost write or stale read*: the key ends with the old value, but only on other nodes and before the recovery phase.
  This counts as a stale read if a fault kept the read's node behind, and the acknowledging node had no cause to lose
  data. Also: every node has the old value until the key is overwritten, or a round stops at the violation just after
  the acknowledging node has returned the old value.
"""

import math
from collections.abc import Iterable
from dataclasses import replace

from bench.checkers.linearizability.calls import violation
from bench.core.analysis.other_clients import unrecorded_writes
from bench.core.analysis.periods import cluster_fault_periods
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.timeline import RoundEnded, Status, Stopped
from bench.core.values import quoted, shown
from bench.core.verdict import Anomaly, CheckResult
from bench.workloads.key_value.freshness import Replicas
from bench.workloads.key_value.histories import Effect, KeyHistory, key_histories
from bench.workloads.key_value.requests import MISMATCH, Cas
from faults.phrases import listed

LAG_S = 1.0
"""A node that still returns an old value this long after a newer one was read has diverged, and is not merely late."""
NOT_DEFINITE = (
    "if a write can still take effect after this error, the client is wrong and not the system: "
    "remove the error from DEFINITELY_FAILED or failed_statuses"
)


def classify_wrong_read(
    check: str, evidence: Evidence, read: Operation, missed: Effect | None = None, recovery_s: float = math.inf
) -> CheckResult | None:
    """Classify an incorrect read, for example as a lost write, and return the violation, or None if no anomaly fits.

    `check` names the result. `missed` is a write that the read must reflect. From `recovery_s` on, no fault was active.
    """
    history = key_histories(evidence)[read.request.objects[0]]
    wrong = _WrongRead(check, history, read)
    if read.value is not None and not wrong.sources:
        if result := wrong.as_failed_write():
            return result
        # Another client may have written the value. The read has then still missed the acknowledged write.
        has_other_writer = unrecorded_writes(evidence).first_s < read.completed_s
        if missed is None or not has_other_writer:
            return wrong.as_corrupt_read()
    overwrite = missed or wrong.overwrite()
    if overwrite is None:
        return wrong.as_non_monotonic_read() or wrong.as_changed_index()
    replicas = evidence.derive(Replicas)
    if result := wrong.as_duplicate_write(overwrite, replicas):
        return result
    # A recovery phase restarts stuck nodes. The reads before that say nothing about what they end with.
    stops_s = [stop.at_s for stop in evidence.records(Stopped) if stop.at_s < read.invoked_s]
    miss = _MissedWrite(check, history, read, overwrite, max([recovery_s, *stops_s]), replicas)
    return (
        miss.as_lost_write(evidence)
        or miss.as_diverged_replicas()
        or miss.as_overwritten_loss()
        or miss.as_stale_read(evidence)
    )


class _WrongRead:
    """A classifier of an incorrect read by its key's earlier operations. Each `as_` method tests for one anomaly."""

    def __init__(self, check: str, history: KeyHistory, read: Operation) -> None:
        self._check = check
        self._history = history
        self._read = read
        self.sources = history.effects.get(read.value, [])
        """The writes that may have left the value."""
        self._earlier = [other for other in history.reads if other.completed_s < self._read.invoked_s]
        self._first_read = next((other for other in self._earlier if other.value == read.value), None)
        """The first earlier read of the same value."""

    def overwrite(self) -> Effect | None:
        """Return the acknowledged write that replaced the read's value after an earlier read saw it, or None."""
        before = [effect for effect in self._history.acknowledged if effect.write.completed_s < self._read.invoked_s]
        if self._first_read is None or not before:
            return None
        last = before[-1]
        if last.write.invoked_s > self._first_read.completed_s and last.value != self._read.value:
            return last
        return None

    def as_failed_write(self) -> CheckResult | None:
        """Return a violation if the read returned the value of a refused write."""
        refused = next((write for write, value in self._history.writes if value == self._read.value), None)
        if refused is None:
            return None
        clause = f", which {refused.node} had refused ({refused.reason})"
        if refused.reason == MISMATCH and self._condition_held(refused):
            clause += " although no other write had changed the key"
            return self._result(Anomaly.DUPLICATE_WRITE, clause, refused)
        result = self._result(Anomaly.FAILED_WRITE_APPLIED, clause, refused)
        return result if refused.reason == MISMATCH else replace(result, advice=(NOT_DEFINITE,))

    def _condition_held(self, write: Operation) -> bool:
        """Return whether `write` is a compare-and-set that expected the key's latest index, so had to succeed."""
        if not isinstance(write.request, Cas):
            return False
        until_s = min(write.completed_s, self._read.completed_s)
        effects = [effect for same_value in self._history.effects.values() for effect in same_value]
        indexes = [effect.log_index for effect in effects if effect.write.invoked_s < until_s]
        return None not in indexes and max(filter(None, indexes), default=0) == write.request.expected_index

    def as_corrupt_read(self) -> CheckResult:
        return self._result(Anomaly.CORRUPT_READ, ", which no client wrote")

    def as_duplicate_write(self, overwrite: Effect, replicas: Replicas) -> CheckResult | None:
        """Return a violation if the value reappeared after `overwrite` because its write was applied twice.

        The evidence is a later log index or, without indexes, that the write was still pending and its value stayed.
        """
        source = self._only_source()
        first_read = self._first_read
        if source is None or first_read is None:
            return None
        if self._read.modify_index and first_read.modify_index:
            is_later = self._read.modify_index > first_read.modify_index
            is_repeated = is_later and self._read.modify_index != overwrite.log_index  # That index has one write.
        else:
            was_pending = not source.acknowledged or source.write.completed_s > overwrite.write.invoked_s
            later = _reads_since(self._read.invoked_s, self._history, self._read, replicas)
            is_repeated = was_pending and not any(other.value == overwrite.value for other in later)
        if not is_repeated:
            return None
        clause = f" again, after {overwrite.write.node} had acknowledged its overwrite"
        return self._result(Anomaly.DUPLICATE_WRITE, clause, source.write, first_read, overwrite.write)

    def as_non_monotonic_read(self) -> CheckResult | None:
        """Return a violation if the key reverted to a previously read value, or to being absent."""
        is_older_state = self._first_read is not None or self._read.value is None
        if not is_older_state or not self._earlier:
            return None
        previous = self._earlier[-1]
        if previous.value == self._read.value:
            return None
        clause = f", after {previous.node} had returned {quoted(previous.value, self._read.value)}"
        return self._result(Anomaly.NON_MONOTONIC_READ, clause, previous)

    def as_changed_index(self) -> CheckResult | None:
        """Return a violation if the value was read at another log index than its write was acknowledged at."""
        source = self._only_source()
        index = self._read.modify_index
        if source is None or not index or source.log_index in (None, index):
            return None
        if index < (source.log_index or 0) and self._read.completed_s < source.write.completed_s:
            clause = f" with index {index}, before {source.write.node} acknowledged it with index {source.log_index}"
            return self._result(Anomaly.DUPLICATE_WRITE, clause, source.write)
        return self._result(Anomaly.CHANGED_INDEX, f" with index {index}, not {source.log_index}", source.write)

    def _only_source(self) -> Effect | None:
        return self.sources[0] if self._read.value and len(self.sources) == 1 else None

    def _result(self, anomaly: Anomaly, clause: str, *earlier: Operation) -> CheckResult:
        read = self._read
        others = [op.value for op in earlier if op.ok] or [value for _, value in self._history.writes]
        returned = f"{read.node} returned {quoted(read.value, *others)} for {shown(self._history.key)}"
        returned += f" at {read.completed_s:.4f}"
        return violation(self._check, returned + clause, *earlier, read).named(anomaly)


class _MissedWrite:
    """A classifier of a read that missed a write, by the key's later reads. Each `as_` method tests for one anomaly."""

    def __init__(
        self, check: str, history: KeyHistory, read: Operation, missed: Effect, recovery_s: float, replicas: Replicas
    ) -> None:
        self._check = check
        self._history = history
        self._read = read
        self._is_linearizable = replicas.is_linearizable(read)
        self._missed = missed
        self._recovery_s = recovery_s
        self._later = _reads_since(read.invoked_s, history, read, replicas)
        final_s = max(recovery_s, missed.write.completed_s)
        self._final = _reads_since(final_s, history, read, replicas) or [
            final
            for final in history.reads
            if final.invoked_s >= final_s and replicas.fresh_s(final) >= missed.write.completed_s
        ]
        """The reads after all faults were healed, which may be of the own copies of converged nodes.

        Their order is arbitrary, so some may precede the wrong read.
        """
        self._last = {later.node: later for later in self._final or self._later}
        """Each node's last read. If there are final reads, only those count."""
        later_values = {value for write, value in history.writes if write.invoked_s > missed.write.completed_s}
        self._newer_values = {missed.value, *later_values} - {read.value}
        self._outdated_nodes = self._find_outdated_nodes()
        self._current_nodes = sorted(node for node, last in self._last.items() if last.value in self._newer_values)
        """The nodes that end with the missed value or a later one."""

    def _find_outdated_nodes(self) -> list[str]:
        """Return the nodes whose last read has the outdated value, or none if a client wrote that value again."""
        sources = self._history.effects.get(self._read.value, ())
        if any(source.write.invoked_s > self._read.completed_s for source in sources):
            return []
        return sorted(node for node, last in self._last.items() if last.value == self._read.value)

    def as_lost_write(self, evidence: Evidence) -> CheckResult | None:
        """Return a violation if the key's last read still has the outdated value, and no node has a newer value."""
        write = self._missed.write
        if self._current_nodes or (self._final or self._later)[-1].node not in self._outdated_nodes:
            return None
        if self._final:
            anomaly = Anomaly.LOST_WRITE
        elif write.node in self._outdated_nodes:
            is_brief = self._last[write.node].invoked_s < self._read.completed_s + LAG_S
            was_stopped = any(is_cut_short(ended, evidence) for ended in evidence.records(RoundEnded))
            anomaly = Anomaly.LOST_OR_STALE if is_brief and was_stopped else Anomaly.LOST_WRITE
        elif _was_kept_behind(self._read, write, evidence) and not _may_have_lost(
            write, self._read.completed_s, evidence
        ):
            return None  # The fault explains a stale read, and nothing suggests a loss.
        elif self._ends_with_newer_value():
            return None
        else:
            anomaly = Anomaly.LOST_OR_STALE
        reason = f"{self._contradiction(self._outdated_nodes)} at {self._read.completed_s:.4f}"
        if len(self._later) > 1 or any(final.invoked_s > self._read.invoked_s for final in self._final):
            reason += " and later"
        confirmation = self._last_confirmation()
        cited = [write, confirmation, self._read] if confirmation is not None else [write, self._read]
        return violation(self._check, reason, *cited).named(anomaly)

    def as_diverged_replicas(self) -> CheckResult | None:
        """Return a violation if the read's node keeps the outdated value, while other nodes have a newer value."""
        write = self._missed.write
        if not self._current_nodes or self._read.node not in self._outdated_nodes or self._may_be_late():
            return None
        reason = self._contradiction(self._outdated_nodes)
        reason += f" even in its last read, unlike {listed(self._current_nodes)}"
        confirmation = self._last_confirmation()
        cited = (
            [write, confirmation, self._read]
            if confirmation is not None and confirmation.node == self._read.node
            else [write, self._read]
        )
        return violation(self._check, reason, *cited).named(Anomaly.DIVERGED_REPLICAS)

    def as_overwritten_loss(self) -> CheckResult | None:
        """Return a violation if all nodes, even the write's own, read the outdated value until it was overwritten."""
        write = self._missed.write
        readers = {later.node for later in self._later if later.value == self._read.value}
        is_unanimous = len(readers) > 1 and readers >= {write.node, *self._last}
        has_survived = any(read.value == self._missed.value for read in (*self._later, *self._final))
        if has_survived or not (is_unanimous and self._current_nodes):
            return None
        reason = f"{self._contradiction(readers)} until the key was written again"
        return violation(self._check, reason, write, self._read).named(Anomaly.LOST_OR_STALE)

    def as_stale_read(self, evidence: Evidence) -> CheckResult:
        write = self._missed.write
        returned = "no value" if self._read.value is None else "an old value"
        if self._missed.value is None:
            acknowledged = "its deletion"
        elif self._read.value is None:
            acknowledged = "a write to it"
        else:
            acknowledged = "a newer one"
        gap = _duration(self._read.invoked_s - write.completed_s)
        reason = f"{self._read.node} returned {returned} of {shown(self._history.key)}, "
        reason += f"{gap} after {write.node} had acknowledged {acknowledged}"
        anomaly = Anomaly.STALE_READ
        possible = (effect.write for effects in self._history.effects.values() for effect in effects)
        again_s = [later.invoked_s for later in possible if later.invoked_s > write.completed_s]
        reads = [read for read in (*self._later, *self._final) if read.invoked_s >= self._read.invoked_s]
        if readers := {later.node for later in reads if later.value == self._missed.value}:
            note = f"the write is not lost: {listed(sorted(readers))} returned it later"
        elif again_s and min(again_s) > self._read.invoked_s:
            overwritten = _duration(min(again_s) - self._read.invoked_s)
            note = f"the write may be lost: the key was written again {overwritten} after this read"
            if _may_have_lost(write, self._read.completed_s, evidence):
                anomaly = Anomaly.LOST_OR_STALE
        elif self._current_nodes and self._read.node == write.node:
            note = "the write may be lost: a concurrent write may have replaced it"
            anomaly = Anomaly.LOST_OR_STALE
        else:
            note = "no later read shows whether the write is lost"
        return replace(violation(self._check, reason, write, self._read).named(anomaly), notes=(note,))

    def _ends_with_newer_value(self) -> bool:
        """Return whether the key's last read came during recovery, and returned the missed value or a newer one.

        That read need not be linearizable, because the recovery phase reads converged nodes locally.
        """
        last = self._history.reads[-1]
        return last.invoked_s >= self._recovery_s and last.value in self._newer_values

    def _may_be_late(self) -> bool:
        """Return whether the read's node may merely be lagging: its last read came too early to prove divergence."""
        if not self._is_linearizable:
            return False  # A stale read is wrong only on a node that had converged.
        newer_reads = (later for later in self._later if later.value in self._newer_values)
        contradicted_s = min((read.completed_s for read in newer_reads), default=math.inf)
        due_s = min(self._recovery_s, contradicted_s + LAG_S)
        return self._last[self._read.node].invoked_s <= due_s

    def _last_confirmation(self) -> Operation | None:
        """Return the last read that still saw the missed write, before the wrong read, or None if there is none."""
        since_s = self._missed.write.completed_s
        until_s = self._read.invoked_s
        between = (read for read in reversed(self._history.reads) if since_s < read.completed_s < until_s)
        return next((read for read in between if read.value == self._missed.value), None)

    def _contradiction(self, other_readers: Iterable[str]) -> str:
        """Return a sentence such as "k = 'b' was acknowledged by n1 at 1.0000, but n2 and n3 read 'a'"."""
        write, value, _, _ = self._missed
        key = shown(self._history.key)
        change = f"the deletion of {key}" if value is None else f"{key} = {quoted(value, self._read.value)}"
        acknowledged = f"{change} was acknowledged by {write.node} at {write.completed_s:.4f}"
        readers = sorted({self._read.node, *other_readers})
        return f"{acknowledged}, but {listed(readers)} read {quoted(self._read.value, value)}"


def _reads_since(since_s: float, history: KeyHistory, wrong: Operation, replicas: Replicas) -> list[Operation]:
    """Return the reads from `since_s` on to compare the `wrong` read with: only linearizable ones, if it is one too."""
    reads = [read for read in history.reads if read.invoked_s >= since_s]
    return list(filter(replicas.is_linearizable, reads)) if replicas.is_linearizable(wrong) else reads


def is_cut_short(ended: RoundEnded, evidence: Evidence) -> bool:
    """Return whether the run stopped in or just after this round, so that its last reads may precede a heal."""
    return ended.stopped_at_violation or evidence.end_s < ended.at_s + LAG_S


def _was_kept_behind(read: Operation, write: Operation, evidence: Evidence) -> bool:
    """Return whether a fault disturbed the read's node, or one of its links, between the write and the read."""
    periods = (period for period in cluster_fault_periods(evidence) if read.node in period.nodes)
    return any(period.since_s < read.completed_s and write.invoked_s < period.until_s for period in periods)


def _may_have_lost(write: Operation, until_s: float, evidence: Evidence) -> bool:
    """Return whether the node that acknowledged the write has stopped since, or has led and been replaced."""
    stops = evidence.records(Stopped)
    if any(stop.node == write.node and write.invoked_s < stop.at_s < until_s for stop in stops):
        return True
    roles: dict[str, str] = {}
    newest_leader = write.node
    has_led = False
    for status in evidence.records(Status):
        became_leader = status.role == "Leader" and roles.get(status.node) != "Leader"
        if became_leader and status.at_s < until_s:
            newest_leader = status.node
        roles[status.node] = status.role
        if status.at_s < write.completed_s:
            has_led = roles.get(write.node) == "Leader"
    return has_led and newest_leader != write.node


def _duration(seconds: float) -> str:
    seconds = round(seconds, 4)
    return f"{seconds:.1f} s" if seconds > 0.9 else f"{1000 * seconds:.3g} ms"
