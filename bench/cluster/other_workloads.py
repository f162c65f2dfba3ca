"""The final reads of a run whose clients have used several built-in workloads.

The recovery phase uses one workload. Without final reads of the others, their checks could not rule out a lost write.
"""

import itertools
from collections.abc import Sequence

from bench.checkers.outages.liveness import recovery_deadline_s
from bench.cluster.backend.protocol import RETRY_RATE, Backend
from bench.cluster.recovery.attempt import RecoveryAttempt
from bench.cluster.recovery.phase import RecoveryPhase
from bench.cluster.recovery.probes import probe_targets
from bench.core.timeline import RecoveryBegan, select
from bench.core.workload import Workload
from bench.workloads import WORKLOADS, other_workloads


def recover_all_workloads(backend: Backend, phase: RecoveryPhase) -> None:
    """Run the recovery `phase`. If the cluster is then in service, also read back the data of the other workloads."""
    if not phase.run():
        return
    *_, began = select(backend.timeline, RecoveryBegan)
    if began.is_short or began.workload not in WORKLOADS:
        return
    possible = backend.possible_workloads
    used = other_workloads(backend.evidence(), [WORKLOADS[began.workload]])
    others = [possible[workload.name] for workload in used if workload.name in possible]
    for workload in others:
        _read_back(backend, workload)
    if others:
        phase.run()  # A run counts as recovered only if no request has followed the phase.


def _read_back(backend: Backend, workload: Workload) -> None:
    """Read on every member until the cluster has returned all of the workload's data, or the deadline has passed.

    This gives no verdict. The workload's final checks tell a loss from reads that did not complete.
    """
    began = RecoveryBegan(backend.now_s, workload.name, next(backend.client_numbers))
    servers = backend.membership().with_clients
    timeout_s = recovery_deadline_s(backend.plan.settings)
    if not _write_marker(backend, workload, servers, backend.deadline_s(timeout_s)):
        return
    if workload.reads_consume:  # Another consumer may hold messages.
        backend.disconnect_clients()
    attempt = RecoveryAttempt(backend, workload, began)
    attempt.read_best_effort()
    deadline_s = backend.deadline_s(timeout_s)
    while workload.unread(backend.evidence(), servers, began.at_s) and backend.clock.awake_s < deadline_s:
        backend.pass_time(backend.now_s + RETRY_RATE.pause_s)
        attempt.read_best_effort()


def _write_marker(backend: Backend, workload: Workload, servers: Sequence[str], deadline_s: float) -> bool:
    """Make the write at which the reads of a log or queue end. Return whether it was acknowledged by `deadline_s`."""
    assert workload.write is not None
    leader = backend.leader() if backend.supports("leader") else None
    nodes = sorted(probe_targets(backend, servers), key=lambda node: leader is None or node != leader.name)
    for node in itertools.cycle(nodes):
        client = next(backend.client_numbers)
        if backend.call(client, node, workload.write(f"end-{client}", "kept")).ok:
            return True
        if backend.clock.awake_s >= deadline_s:
            break
        backend.pass_time(backend.now_s + RETRY_RATE.pause_s)
    return False
