"""The keys of a shared cluster's earlier tests, which a fixture may delete with a client of its own.

Each was read back after its test. It is checked again after later tests, unless the database was emptied in between.
"""

import math

from bench.cluster.cluster import Cluster
from bench.core.analysis.other_clients import unrecorded_writes
from bench.core.operations import Access, Outcome, Response
from bench.core.timeline import FaultBegan, KeysExposed, KeysShared, Stopped
from bench.workloads.key_value.requests import DeleteAll, Item, SetAll

OWN_PREFIXES = ("end-", "probe-")
"""The keys that the recovery phase and the probes write, each only once."""


def release_earlier_keys(cluster: Cluster, ended_s: float) -> None:
    """Allow for a fixture that has emptied the database since `ended_s`, when the previous test was checked."""
    evidence = cluster.backend.evidence()
    unrecorded = unrecorded_writes(evidence)
    if math.isinf(unrecorded.undeclared_s) or not cluster.supports("put"):  # No other client changes these keys.
        return
    writes = [op for op in evidence.history if op.request.access is Access.WRITE]
    rewritten = {key for op in writes if op.invoked_s > ended_s for key in op.request.objects}
    earlier = [op for op in writes if op.invoked_s <= ended_s]
    keys = {key for op in earlier for key in op.request.objects if not unrecorded.shared_patterns(key)}
    named = {key for exposure in evidence.records(KeysExposed) for key in exposure.keys}
    own = {key for key in keys - named if key.startswith(OWN_PREFIXES)}
    if own:
        cluster.timeline.record(KeysShared(cluster.now_s, tuple(sorted(own)), are_own=True))
    cluster.backend.state.expose_keys(keys - own)

    others = keys - own - rewritten
    acknowledged = [key for op in earlier if op.ok for key in op.request.objects if key in own]
    # After a fault, the system itself may have lost the data.
    was_disturbed = any(
        isinstance(record, FaultBegan | Stopped) and record.at_s > ended_s for record in evidence.timeline
    )
    if others and acknowledged and not was_disturbed and cluster.read_newest(acknowledged[-1]) is None:
        _record_reset(cluster, sorted(others), ended_s)


def _record_reset(cluster: Cluster, keys: list[str], since_s: float) -> None:
    """Record the state in which the fixture left each key, as a write at some time after `since_s`."""
    cluster.annotate("a fixture emptied the database")
    node = cluster.history.writes[-1].node
    for key in keys:
        client = next(cluster.backend.client_numbers)
        value = cluster.read_newest(key)
        write = DeleteAll((Item(key),)) if value is None else SetAll((Item(key, value),))
        number = cluster.history.invoked(client, node, write, since_s)
        cluster.history.completed(number, Response(Outcome.OK), cluster.now_s)
