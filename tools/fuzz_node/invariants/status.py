"""The invariant on the status that a node reports."""

from node.status import Status
from tools.fuzz_node.invariants.ledger import Ledger
from tools.fuzz_node.invariants.violation import violated


def status_matches_trace(ledger: Ledger, name: str, status: Status) -> None:
    """A node's reported status matches its trace."""
    state = ledger.traces.states[name]
    digest = status.digest.hex()
    _, traced_digest = ledger.traces.cluster.digests.get(state.applied, (name, digest))
    reported = status.term, status.role, status.applied_index, digest, status.lease_until_s
    traced = state.term, state.role, state.applied, traced_digest, ledger.servers[name].lease_until_s
    if reported != traced:
        reason = f"{name} reports term, role, applied index, digest and lease as {reported}; its trace has {traced}"
        violated(status_matches_trace, reason, [name])
