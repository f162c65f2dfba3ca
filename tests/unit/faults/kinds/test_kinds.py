"""The interface of every fault class, and the injector's treatment of invalid faults."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import get_args

import msgspec
import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.core.analysis.periods import fault_periods
from bench.core.errors import UnsupportedError
from bench.core.workload import Rate
from faults import kinds
from faults.errors import UserError
from faults.kinds import AnyFault, Fault
from faults.links import UP, Link
from faults.nodes import HEALTHY
from tests.plans import plan
from tests.unit.bench.cases import assert_recovered

EXAMPLES: list[AnyFault] = [
    kinds.Kill("n2"),
    kinds.Kill("n2", during_fsync=True),
    kinds.Shutdown("leader"),
    kinds.Shutdown("n2", upgrade=True),
    kinds.PowerLoss(("n1", "n2")),
    kinds.DiskLoss("follower"),
    kinds.DiskLoss("n2", without="log"),
    kinds.DamagedFile("n2"),
    kinds.Pause("leader"),
    kinds.SlowDisk("n2", 30),
    kinds.FullDisk("n2"),
    kinds.FailedFsync("n2"),
    kinds.ClockDrift("n2", 1.05),
    kinds.ClockJump("n2", -60),
    kinds.Move("n2"),
    kinds.JoinAtWrongAddress("n2"),
    kinds.Cut(sources=("leader",)),
    kinds.Cut(links=(Link("n1", "n2"),)),
    kinds.Cut(sources=("n1",), port="peer"),
    kinds.Strand(sources=("n1",), forever=True),
    kinds.Reset(sources=("leader",)),
    kinds.Delay(targets=("n2",), latency_ms=40, jitter_ms=5),
    kinds.Bandwidth(sources=("n1",), rate_kib_s=16),
    kinds.Toxic(sources=("n1",), type="limit_data", attributes={"bytes": 100}, toxicity=0.5),
    kinds.PacketLoss(sources=("n1",), loss=0.3),
    kinds.MessageFaults(loss=0.2, duplication=0.1),
]
each_example = pytest.mark.parametrize("fault", EXAMPLES, ids=repr)


def concrete_classes(base: type[Fault]) -> Iterator[type[Fault]]:
    """Yield the bench's classes of faults that have no subclasses."""
    subclasses = [each for each in base.__subclasses__() if each.__module__.startswith("faults.")]
    for subclass in subclasses:
        yield from concrete_classes(subclass)
    if not subclasses:
        yield base


def test_every_class_is_in_the_union_and_has_an_example() -> None:
    # A new fault may extend one of the union, such as `Pause`.
    assert set(concrete_classes(Fault)) <= set(get_args(AnyFault)) == set(map(type, EXAMPLES))


def test_the_table_has_the_kinds_of_the_classes_and_agrees_with_them() -> None:
    examples = [*EXAMPLES, kinds.DiskLoss("n2", older=True)]  # Injecting this one takes a copy of the disk.
    stops = {fault.kind: isinstance(fault, kinds.Stop) for fault in examples}
    assert stops == {name: kind.stops for name, kind in kinds.KINDS.items()}


@each_example
def test_fault_survives_json(fault: AnyFault) -> None:
    assert msgspec.json.decode(msgspec.json.encode(fault), type=AnyFault) == fault


@each_example
def test_phrase_names_the_targets_and_their_state(fault: AnyFault) -> None:
    assert fault.state
    assert all(words in fault.phrase for words in (*fault.named(), fault.state))


@each_example
def test_fault_begins_and_ends_in_the_simulator_or_is_refused(fault: AnyFault) -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        backend = cluster.backend
        cluster.wait_until_converged()
        if not all(map(backend.supports, fault.all_needs)):
            with pytest.raises(UnsupportedError):
                cluster.begin(fault)
            assert not fault_periods(cluster.timeline)
            return
        began_s = cluster.now_s
        with cluster.run_clients(rate=Rate(0.1)), cluster.inject(fault) as targets:
            backend.pass_time(cluster.now_s + 0.5)
            ended_s = began_s if fault.IS_INSTANT else cluster.now_s
        assert targets
        periods = [
            (period.fault, period.target, period.since_s, period.until_s) for period in fault_periods(cluster.timeline)
        ]
        assert periods == [(fault, target, began_s, ended_s) for target in targets]
        assert set(backend.processes.faults.states.values()) == {HEALTHY}
        assert set(cluster.network.state().values()) == {UP}
        cluster.recover()
        assert_recovered(cluster)


@pytest.mark.parametrize(
    ("kind", "attributes", "error"),
    [
        ("reset_pear", {}, "did you mean reset_peer"),
        ("limit_data", {"byte": 1}, "did you mean bytes"),
        ("timeout", {"timeout": 0.5}, "expected a whole number"),
        ("slicer", {}, "give an average_size"),
    ],
)
def test_toxic_refuses_what_toxiproxy_would_ignore_or_reject(
    kind: str, attributes: dict[str, float], error: str
) -> None:
    with pytest.raises(UserError, match=error):
        kinds.Toxic(sources=("n1",), type=kind, attributes=attributes)


def test_longest_delay_includes_the_jitter() -> None:
    assert kinds.Delay(sources=("n1",), latency_ms=40, jitter_ms=5).delay_s == 0.045
    assert kinds.Bandwidth(sources=("n1",), rate_kib_s=8).delay_s == 0


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (kinds.Pause("n1", for_s=5), "at_s and for_s apply only in a schedule"),
        (kinds.Cut(sources=("n1", "n2", "n3")), "there are no such links"),
        (kinds.Cut(links=(Link("n1", "z"),)), "there is no node z"),
        (kinds.Cut(links=(Link("n1", "n1"),)), "there is no link n1->n1"),
    ],
)
def test_invalid_fault_is_rejected_and_not_recorded(fault: AnyFault, message: str) -> None:
    cluster = SimulatedCluster(plan(3, seed=1))
    with pytest.raises(ValueError, match=message):
        cluster.begin(fault)
    assert cluster.timeline == []


@pytest.mark.parametrize(
    ("kind", "amount", "message"),
    [
        (kinds.SlowDisk, -1, "invalid latency_ms for SlowDisk: -1; .* >= 0"),
        (kinds.ClockDrift, -1, "invalid rate for ClockDrift: -1; .* >= 0"),
        (kinds.ClockDrift, math.nan, "invalid rate for ClockDrift: nan"),
        (kinds.ClockJump, 10**10, "invalid offset_s for ClockJump"),
    ],
)
def test_an_amount_out_of_range_is_refused(kind: type, amount: float, message: str) -> None:
    """The timeline of a stored run could not be read back with such a fault in it."""
    with pytest.raises(ValueError, match=message):
        kind("n1", amount)
