"""A Hypothesis state machine that reorders, drops and duplicates messages and checks Raft's invariants."""

from __future__ import annotations

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from node.raft import FlowLimits, NotLeaderError, TransferError, TransferInProgressError
from tests.unit.node.raft.harness import Network
from tests.unit.node.raft.safety import TINY, check

PLACES = st.integers(min_value=0, max_value=10_000)
"""An index, taken modulo the number of choices."""


class AnyOrder(RuleBasedStateMachine):
    """Three servers, with one rule per network, clock, client or crash event."""

    def __init__(self) -> None:
        super().__init__()
        self.network = Network(0)

    @initialize(seed=st.integers(0, 3), limits=st.sampled_from([FlowLimits(), TINY]))
    def bootstrap(self, seed: int, limits: FlowLimits) -> None:
        self.network = Network(3, seed, limits)
        self.network.bootstrap()

    def pick_node(self, place: int) -> str:
        """Pick a running node."""
        up = sorted(self.network.nodes)
        return up[place % len(up)]

    @precondition(lambda self: self.network.in_flight)
    @rule(place=PLACES)
    def deliver(self, place: int) -> None:
        messages = self.network.in_flight
        self.network.deliver(messages.pop(place % len(messages)))
        self.network.collect()

    @precondition(lambda self: self.network.in_flight)
    @rule(place=PLACES)
    def report_unreachable(self, place: int) -> None:
        messages = self.network.in_flight
        del messages[place % len(messages)]

    @precondition(lambda self: self.network.in_flight)
    @rule(place=PLACES)
    def duplicate(self, place: int) -> None:
        messages = self.network.in_flight
        messages.append(messages[place % len(messages)])

    @rule(milliseconds=st.sampled_from([1, 60, 120, 600, 1100, 2100]))
    def let_time_pass(self, milliseconds: int) -> None:
        """Advance the clock and tick each node once, delivering nothing."""
        self.network.now += milliseconds / 1000
        for node in self.network.nodes.values():
            node.tick(self.network.now)
        self.network.collect()

    @rule(milliseconds=st.sampled_from([0, 500, 2500]))
    def run(self, milliseconds: int) -> None:
        """Advance the clock while delivering all messages in order."""
        self.network.advance(milliseconds / 1000)

    @rule(place=PLACES)
    def isolate(self, place: int) -> None:
        self.network.heal()
        self.network.isolate(self.pick_node(place))

    @rule()
    def heal(self) -> None:
        self.network.heal()

    @rule(place=PLACES, count=st.integers(1, 5))
    def propose(self, place: int, count: int) -> None:
        node = self.network.nodes[self.pick_node(place)]
        for number in range(count):
            try:
                node.propose(b"%d" % number, self.network.now)
            except (NotLeaderError, TransferInProgressError):
                return
        self.network.collect()

    @rule(place=PLACES)
    def transfer(self, place: int) -> None:
        node = self.network.nodes[self.pick_node(place)]
        try:
            node.transfer_leadership(None, self.network.now)
        except (NotLeaderError, TransferError, TransferInProgressError):
            return
        self.network.collect()

    @rule(place=PLACES)
    def compact(self, place: int) -> None:
        name = self.pick_node(place)
        if self.network.nodes[name].last_applied > self.network.nodes[name].log.base_index:
            self.network.compact(name)
            self.network.collect()

    @rule(place=PLACES)
    def crash_and_restart(self, place: int) -> None:
        name = self.pick_node(place)
        self.network.crash(name)
        self.network.restart(name)

    @invariant()
    def invariants_hold(self) -> None:
        check(self.network)


TestAnyOrder = AnyOrder.TestCase
TestAnyOrder.settings = settings(
    max_examples=60, stateful_step_count=50, deadline=None, suppress_health_check=list(HealthCheck), derandomize=True
)
