"""The measurements. Each is a generator that starts a cluster, yields samples, and stops the cluster when closed."""

from __future__ import annotations

import itertools
import tempfile
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

from bench.core.case import Plan
from bench.core.faults import Crash, Pause
from bench.live.backend import LiveCluster
from bench.measure.load import TimedResponse, Writer, drive
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import Recording
from bench.systems import find_system
from faults.errors import UserError
from faults.links import Mode

WARM_UP_WRITES = 50
DEADLINE_S = 60.0

Fault = Callable[[LiveCluster, str], AbstractContextManager[object]]
Samples = Generator[float, None, None]

FAULTS: dict[str, Fault] = {
    "kill": lambda cluster, node: cluster.inject(Crash(node)),
    "pause": lambda cluster, node: cluster.inject(Pause(node)),
    "blackhole": lambda cluster, node: cluster.network.isolated(node, Mode.BLACKHOLE),
    "refuse": lambda cluster, node: cluster.network.isolated(node, Mode.REFUSE),
}
"""The faults that `failover` and `election` can inject on the leader."""


def failover(cluster: LiveCluster, fault: Fault) -> Samples:
    """Yield the longest gap between acknowledged writes when the leader is lost."""
    with cluster:
        while True:
            acknowledged_s = _lose_leader(cluster, fault)
            yield 1000 * max(later - earlier for earlier, later in itertools.pairwise(acknowledged_s))


def election(cluster: LiveCluster, fault: Fault) -> Samples:
    """Yield the time from the first pre-vote or candidacy to the new leader's first commit, if there are traces."""
    if cluster.why_unsupported("traces") is not None:
        return
    with cluster:
        while True:
            cluster.wait_until_converged()
            old = cluster.wait_for_leader()
            since_s = _lose_leader(cluster, fault)[0] - cluster.backend.recording.zero_s
            traces = cluster.backend.recording.evidence().traces
            records = [event for node in traces if node != old for event in traces[node] if event["at_s"] >= since_s]
            new_terms = {event["term"] for event in records if event.get("role") == "Leader"}
            campaign_s = min(event["at_s"] for event in records if event.get("role") in ("PreCandidate", "Candidate"))
            commit_s = min(event["at_s"] for event in records if event.get("entry_term") in new_terms)
            yield 1000 * (commit_s - campaign_s)


def start(cluster: LiveCluster, _: Fault) -> Samples:
    """Yield the time from starting the first process to the first acknowledged write."""
    began_s = time.monotonic()
    with cluster, _writer(cluster) as writer:
        cluster.wait_until(lambda: bool(writer.acknowledged), "a write is acknowledged", DEADLINE_S)
    yield 1000 * (writer.acknowledged[0].received_s - began_s)


def writes(cluster: LiveCluster, _: Fault) -> Samples:
    """Yield the latency of each write of a single client, through Toxiproxy."""
    with cluster, closing(_responses(cluster, clients=1)) as responses:
        yield from (response.latency_ms for response in responses)


def throughput(cluster: LiveCluster, _: Fault) -> Samples:
    """Yield the acknowledged writes per second, with 64 concurrent clients."""
    with cluster, closing(_responses(cluster, clients=64)) as responses:
        began_s = next(responses).received_s
        for _second, group in itertools.groupby(responses, lambda response: int(response.received_s - began_s)):
            yield len(list(group))


class Measurement(NamedTuple):
    sample: Callable[[LiveCluster, Fault], Samples]
    unit: str
    default_trials: int
    trials_per_cluster: int


MEASUREMENTS = {
    "failover": Measurement(failover, "ms", 10, 5),
    "election": Measurement(election, "ms", 10, 5),
    "start": Measurement(start, "ms", 5, 1),
    "writes": Measurement(writes, "ms", 2000, 500),
    "throughput": Measurement(throughput, "writes/s", 10, 5),
}


def sample_interleaved(
    measurement: Measurement, plans: Sequence[Plan], fault: Fault, trials: int, server: Path
) -> Generator[tuple[Plan, float], None, None]:
    """Yield `trials` samples for each plan. `server` is the Toxiproxy binary. Raises UserError if a cluster fails."""
    for done in range(0, trials, measurement.trials_per_cluster):
        for plan in plans:
            with _new_cluster(plan, server) as cluster, closing(measurement.sample(cluster, fault)) as samples:
                for sample in itertools.islice(samples, min(measurement.trials_per_cluster, trials - done)):
                    yield plan, sample


@contextmanager
def _new_cluster(plan: Plan, server: Path) -> Iterator[LiveCluster]:
    manifest = Manifest(kind=RunKind.MEASURE, name="measure", world="live", plan=plan)
    with tempfile.TemporaryDirectory(prefix="bench-") as folder, Recording(Path(folder), manifest) as recording:
        yield LiveCluster(plan, recording, system=find_system(plan.system), server=server)


def _lose_leader(cluster: LiveCluster, fault: Fault) -> list[float]:
    """Inject the fault on the leader, and return the times of the acknowledgements around the failover."""
    cluster.wait_until_converged()
    with _writer(cluster) as writer:
        acks = writer.acknowledged
        cluster.wait_until(lambda: len(acks) >= WARM_UP_WRITES, "a client is served")
        leader, last_before = cluster.wait_for_leader(), len(acks) - 1
        with fault(cluster, leader):
            injected_s = time.monotonic()
            cluster.wait_until(
                lambda: any(ack.node != leader and ack.sent_s > injected_s for ack in acks),
                "another node acknowledges a write",
                DEADLINE_S,
            )
            return [ack.received_s for ack in acks[last_before:]]


def _writer(cluster: LiveCluster) -> Writer:
    addresses = {node: cluster.backend.processes[node].plan.proxy for node in cluster.nodes}
    return Writer(addresses, _puts(cluster))


def _responses(cluster: LiveCluster, clients: int) -> Generator[TimedResponse, None, None]:
    leader = cluster.backend.processes[cluster.wait_for_leader()].plan.proxy
    with closing(drive(leader, _puts(cluster), connections=clients)) as responses:
        for response in itertools.islice(responses, WARM_UP_WRITES, None):
            # Rejections are fast and would skew the result.
            if response.status != HTTPStatus.OK:
                raise UserError(f"a write failed with status {response.status}; measure again on a less busy machine")
            yield response


def _puts(cluster: LiveCluster) -> Iterator[bytes]:
    return (cluster.backend.system.put_request(f"k{number % 1000}", "x" * 100) for number in itertools.count())
