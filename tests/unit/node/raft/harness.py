"""An in-memory network of Raft cores with a manual clock."""

from __future__ import annotations

import random
from collections.abc import Iterable

from node.raft import Configuration, Effects, Entry, FlowLimits, HardState, Log, Raft, Role, Snapshot, Timing
from node.raft.messages import AnyMessage
from node.raft.transitions import RoleChanged

TIMING = Timing(heartbeat_timeout_s=1.0, election_timeout_s=1.0, leader_lease_timeout_s=0.5)


class Network:
    """Nodes n1..nN, which restart from their persisted state.

    The state machine is the list of applied entries. A snapshot stores only their count, and is restored from
    `applied_anywhere`.
    """

    def __init__(self, size: int, seed: int = 1, limits: FlowLimits | None = None) -> None:
        self.now = 10.0
        self.names = [f"n{number}" for number in range(1, size + 1)]
        self.in_flight: list[AnyMessage] = []
        self.cut: set[tuple[str, str]] = set()
        self.hard_states = {name: HardState() for name in self.names}
        self.logs: dict[str, list[Entry]] = {name: [] for name in self.names}
        self.snapshots: dict[str, Snapshot | None] = dict.fromkeys(self.names)
        self.applied: dict[str, list[Entry]] = {name: [] for name in self.names}
        self.applied_anywhere: list[Entry] = []
        self.limits = limits or FlowLimits()
        self.leaders_of_term: dict[int, set[str]] = {}
        self._random = random.Random(seed)
        self.nodes = {name: self._new(name) for name in self.names}

    def _new(self, name: str) -> Raft:
        snapshot, entries = self.snapshots[name], self.logs[name]
        base = (0, 0)
        if snapshot is not None:
            self._restore(name, snapshot)
            entries = [entry for entry in entries if entry.index > snapshot.meta.index]
            base = (snapshot.meta.index, snapshot.meta.term)
        return Raft(
            name,
            log=Log(entries, base_index=base[0], base_term=base[1]),
            hard_state=self.hard_states[name],
            snapshot=snapshot,
            timing=TIMING,
            limits=self.limits,
            rng=random.Random(self._random.random()),
            now=self.now,
        )

    def bootstrap(self) -> Raft:
        """Bootstrap the cluster on n1 and let it become leader."""
        founder = self.nodes["n1"]
        founder.bootstrap(
            Configuration.first((name, f"127.0.0.1:{7000 + i}") for i, name in enumerate(self.names)), self.now
        )
        self.settle()
        assert founder.role is Role.LEADER
        return founder

    def collect(self, names: Iterable[str] | None = None) -> None:
        """Carry out the effects of these nodes, persisting before sending."""
        for name in names or list(self.nodes):
            effects = self.nodes[name].take_effects()
            self.on_effects(name, effects)
            if effects.hard_state is not None:
                self.hard_states[name] = effects.hard_state
            if effects.snapshot is not None:
                self.snapshots[name], self.logs[name] = effects.snapshot, []
                self._restore(name, effects.snapshot)
            if effects.entries:
                self.logs[name] = [e for e in self.logs[name] if e.index < effects.entries[0].index]
                self.logs[name] += effects.entries
            self.applied[name] += effects.committed
            self.applied_anywhere += self.applied[name][len(self.applied_anywhere) :]
            self.in_flight += [m for m in effects.messages if (m.sender, m.recipient) not in self.cut]
            for change in effects.transitions:
                if isinstance(change, RoleChanged) and change.role is Role.LEADER:
                    self.leaders_of_term.setdefault(change.term, set()).add(name)

    def on_effects(self, name: str, effects: Effects) -> None:
        """Observe a node's effects; a hook for subclasses."""

    def _restore(self, name: str, snapshot: Snapshot) -> None:
        self.applied[name] = self.applied_anywhere[: int(bytes(snapshot.data))]

    def compact(self, name: str, *, keep: int = 0) -> Snapshot:
        """Take a snapshot on `name`, keeping `keep` of the entries that it covers."""
        node = self.nodes[name]
        snapshot = Snapshot(node.describe_snapshot(), b"%d" % len(self.applied[name]))
        self.snapshots[name] = snapshot
        node.compact(snapshot, first_kept=snapshot.meta.index - keep + 1)
        self.logs[name] = list(node.log.between(node.log.first_index, node.log.last_index))
        return snapshot

    def add(self, name: str) -> Raft:
        """Start an empty server that can join later."""
        self.names.append(name)
        self.hard_states[name], self.logs[name], self.snapshots[name] = HardState(), [], None
        self.applied[name] = []
        self.nodes[name] = self._new(name)
        return self.nodes[name]

    def join(self, name: str) -> None:
        """Add `name` to the cluster and wait until it is a voter."""
        while not self.leader().join(name, f"h:{name}", self.now):
            self.settle()

    def deliver(self, message: AnyMessage) -> None:
        if message.recipient in self.nodes:
            self.nodes[message.recipient].receive(message, self.now)

    def settle(self) -> None:
        """Deliver messages until none is left, without advancing the clock."""
        self.collect()
        while self.in_flight:
            self.deliver(self.in_flight.pop(0))
            self.collect()

    def advance(self, seconds: float) -> None:
        """Let time pass, stopping at every deadline."""
        until = self.now + seconds
        while True:
            due = min((node.deadline for node in self.nodes.values()), default=until)
            self.now = max(self.now, min(due, until))
            for node in self.nodes.values():
                node.tick(self.now)
            self.settle()
            if due > until:
                return

    def isolate(self, *names: str) -> None:
        others = set(self.names) - set(names)
        self.cut |= {(a, b) for a in names for b in others} | {(b, a) for a in names for b in others}

    def heal(self) -> None:
        self.cut.clear()

    def crash(self, name: str) -> None:
        del self.nodes[name]

    def restart(self, name: str) -> Raft:
        self.applied[name] = []
        self.nodes[name] = self._new(name)
        return self.nodes[name]

    def leader(self) -> Raft:
        (current,) = [
            node for node in self.nodes.values() if node.role is Role.LEADER and self.now < node.lease_until_s
        ]
        return current
