"""The measurements. Each is a generator of durations in milliseconds, from a cluster that has just started."""

import itertools
import statistics
import tempfile
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from bench.backends.live.backend import LiveCluster
from bench.cluster.backend.protocol import running
from bench.core.evidence import TraceRecord
from bench.core.operations import Operation
from bench.core.workload import OpGenerator, Rate
from bench.runs.manifest import RunKind
from bench.runs.runner import open_run
from bench.runs.specs import Requirements, spec_of
from bench.runs.store import require_local_disk
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.kinds import Kill, Pause
from faults.links import Mode

WARM_UP_WRITES = 50
DEADLINE_S = 60.0
"""The longest start or failover that is measured."""
PROBES = 8
"""The number of clients that measure an outage."""
PROBE_RATE = Rate(0.02)
TIMEOUT_LATENCIES = 4
"""The probe timeout, in median latencies. It is short because a node may block one write and still serve the next."""
MIN_TIMEOUT_S = 0.05
KEY_COUNT = 1000
VALUE = "x" * 100

InjectOnLeader = Callable[[LiveCluster, str], AbstractContextManager[object]]
Samples = Generator[float, None, None]

LEADER_FAULTS: dict[str, InjectOnLeader] = {
    "kill": lambda cluster, node: cluster.inject(Kill(node)),
    "pause": lambda cluster, node: cluster.inject(Pause(node)),
    "blackhole": lambda cluster, node: cluster.network.isolated(node, Mode.BLACKHOLE),
    "refuse": lambda cluster, node: cluster.network.isolated(node, Mode.REFUSE),
}
"""The faults that `failover` and `election` can inject on the leader."""


def failover(cluster: LiveCluster, fault: InjectOnLeader) -> Samples:
    """Fail the leader repeatedly, and yield each failover's longest gap between acknowledged writes, in ms."""
    while True:
        acknowledged_s = _lose_leader(cluster, fault)
        yield 1000 * max(later - earlier for earlier, later in itertools.pairwise(acknowledged_s))


def election(cluster: LiveCluster, fault: InjectOnLeader) -> Samples:
    """Fail the leader repeatedly. Yield the ms from the first pre-vote or candidacy to the new leader's commit."""
    while True:
        cluster.wait_until_converged()
        old = cluster.wait_for_leader()
        since_s = _lose_leader(cluster, fault)[0]
        traces = cluster.backend.recording.evidence().traces
        yield 1000 * _election_s(traces, old, since_s)


def _election_s(traces: Mapping[str, Sequence[TraceRecord]], old_leader: str, since_s: float) -> float:
    records: list[TraceRecord] = []
    for node, trace in traces.items():
        if node != old_leader:
            records += (record for record in trace if record["at_s"] >= since_s)
    new_terms = {record["term"] for record in records if record.get("role") == "Leader"}
    campaign_s: float = min(record["at_s"] for record in records if record.get("role") in ("PreCandidate", "Candidate"))
    commit_s: float = min(record["at_s"] for record in records if record.get("entry_term") in new_terms)
    return commit_s - campaign_s


def start(cluster: LiveCluster, _: InjectOnLeader) -> Samples:
    """Yield one sample: the milliseconds from starting the first process to the first acknowledged write."""
    with _writing(cluster, cluster.nodes, PROBES, PROBE_RATE) as done:
        first, *_later = cluster.wait_until(lambda: [op for op in done if op.ok], "a write succeeds", DEADLINE_S)
    yield 1000 * first.completed_s


def writes(cluster: LiveCluster, _: InjectOnLeader) -> Samples:
    """Yield the latency in ms of each write of a single client to the leader, through Toxiproxy, after a warm-up."""
    with closing(_leader_writes(cluster, clients=1)) as done:
        yield from (1000 * (op.completed_s - op.invoked_s) for op in done)


class Measurement(NamedTuple):
    sample: Callable[[LiveCluster, InjectOnLeader], Samples]
    default_trials: int
    trials_per_cluster: int
    needs_traces: bool = False

    def why_unsupported(self, system: SystemSpec) -> str | None:
        if self.needs_traces and system.definition.why_unsupported("traces"):
            return "that needs the trace of the bundled node"
        return None


MEASUREMENTS = {
    "failover": Measurement(failover, 10, 5),
    "election": Measurement(election, 10, 5, needs_traces=True),
    "start": Measurement(start, 5, 1),
    "writes": Measurement(writes, 2000, 500),
}


def sample_interleaved(
    measurement: Measurement, systems: Sequence[SystemSpec], profile: str, fault: InjectOnLeader, trials: int
) -> Generator[tuple[SystemSpec, float], None, None]:
    """Yield `trials` samples as (system, ms) for each system. The systems take turns, on new clusters."""
    for done in range(0, trials, measurement.trials_per_cluster):
        count = min(measurement.trials_per_cluster, trials - done)
        for system in systems:
            with _new_cluster(system, profile) as cluster, closing(measurement.sample(cluster, fault)) as samples:
                for sample in itertools.islice(samples, count):
                    yield system, sample


@contextmanager
def _new_cluster(system: SystemSpec, profile: str) -> Iterator[LiveCluster]:
    """Start a cluster whose run is neither checked nor kept."""
    spec = spec_of(Requirements(name="measure", profile=profile), RunKind.MEASURE, system=system)
    spec = replace(spec, has_recovery_phase=False, max_checked_bytes=0)
    require_local_disk(Path(tempfile.gettempdir()), "TMPDIR", example="/var/tmp")
    with tempfile.TemporaryDirectory(prefix="bench-") as folder, open_run(spec, Path(folder)) as session:
        yield session.live_cluster()


def _lose_leader(cluster: LiveCluster, fault: InjectOnLeader) -> list[float]:
    """Fail the leader under load until another node acknowledges a write. Return the ack times across the outage."""
    cluster.wait_until_converged()
    with closing(_leader_writes(cluster, PROBES)) as warm_up:
        latency_s = statistics.median(op.completed_s - op.invoked_s for op in itertools.islice(warm_up, PROBES))
    timeout_s = max(MIN_TIMEOUT_S, TIMEOUT_LATENCIES * latency_s)
    with _writing(cluster, cluster.nodes, PROBES, PROBE_RATE, timeout_s) as done:
        cluster.wait_until(lambda: sum(op.ok for op in done) >= WARM_UP_WRITES, "the clients are served")
        leader = cluster.wait_for_leader()
        before_s = max(op.completed_s for op in done if op.ok)
        with fault(cluster, leader):
            injected_s = cluster.now_s
            cluster.wait_until(
                lambda: any(op.ok and op.node != leader and op.invoked_s > injected_s for op in done),
                "another node acknowledges a write",
                DEADLINE_S,
            )
            return sorted(op.completed_s for op in done if op.ok and op.completed_s >= before_s)


def _leader_writes(cluster: LiveCluster, clients: int) -> Generator[Operation, None, None]:
    """Run `clients` writers against the leader at full speed, and yield each write after a warm-up."""
    with _writing(cluster, [cluster.wait_for_leader()], clients, Rate(0)) as done:
        for number in itertools.count(WARM_UP_WRITES):
            while len(done) <= number:
                cluster.backend.check_clients()
                time.sleep(0.1)
            if not done[number].ok:  # Rejections are fast and would skew the result.
                raise UserError(f"a write failed: {done[number].reason}; measure again on a less busy machine")
            yield done[number]


@contextmanager
def _writing(
    cluster: LiveCluster, nodes: Sequence[str], clients: int, rate: Rate, timeout_s: float = 0
) -> Iterator[list[Operation]]:
    """Run writers during the block, and yield the growing list of their operations."""
    cluster.backend.state.require("single_writes")
    numbers = itertools.count()
    done: list[Operation] = []

    def writer() -> OpGenerator:
        while True:
            operation = yield cluster.new_write(f"k{next(numbers) % KEY_COUNT}", VALUE)
            done.append(operation)

    with running(cluster.backend.client_group([writer() for _ in range(clients)], nodes, rate, timeout_s)):
        yield done
