"""Random schedules, built by overlaying short fault patterns.

Most patterns target the leader or the moments after a leader fails, because that is where consensus bugs are. Uniformly
random faults mostly hit nodes that do not matter. The times in the patterns are for a failover of about 1.5 s.
"""

import random
from collections.abc import Callable
from typing import Any

from bench.core.operations import Join, Leave, TakeSnapshot, Transfer
from bench.core.schedule import Admin, AnyAction, Clients, Schedule
from faults.errors import UserError
from faults.kinds import (
    Bandwidth,
    ClockDrift,
    Cut,
    Delay,
    FullDisk,
    JoinAtWrongAddress,
    Kill,
    MessageFaults,
    Move,
    Pause,
    SlowDisk,
)
from faults.kinds.base import ROLES
from faults.links import Mode

LONG_S = 20.0
"""Schedules from this length up to `DENSE_S` have a fault that outlasts the election deadline."""

DENSE_S = 60.0
"""From this length on, the number of patterns is scaled by `length_s / DEFAULT_LENGTH_S`."""
DEFAULT_LENGTH_S = 9.0


def generate(rng: random.Random, nodes: int, *, length_s: float = DEFAULT_LENGTH_S) -> Schedule:
    """Return a random schedule for n1..nN, determined by the state of `rng`. All faults heal by `length_s`.

    Schedules between `LONG_S` and `DENSE_S` cut the leader's inbound links for 11 to 16 s and have few other
    faults, because a missing election is a violation only if nothing else prevents one.
    """
    if nodes < 2:
        raise UserError("a random schedule needs at least two nodes")
    names = tuple(f"n{number}" for number in range(1, nodes + 1))
    member_count = nodes if nodes < 4 or rng.random() < 0.5 else rng.randint(nodes // 2 + 1, nodes)
    sampler = _Sampler(rng, names, length_s)
    faults: list[AnyAction] = [Clients(at_s=0.0, for_s=length_s, number=rng.randint(1, 4))]
    if rng.random() < 0.25:
        faults += _bootstrap_faults(sampler)
    is_sparse = LONG_S <= length_s < DENSE_S
    if is_sparse:
        faults += _long_inbound_cut(sampler, round(rng.uniform(0.3, length_s / 5), 3))
    count = rng.randint(1, 3) if is_sparse else rng.randint(4, 10)
    if length_s >= DENSE_S:
        count = round(count * length_s / DEFAULT_LENGTH_S)
    for pattern in rng.choices(list(_PATTERNS), list(_PATTERNS.values()), k=count):
        faults += pattern(sampler, round(rng.uniform(0.3, length_s * 0.8), 3))
    faults += [
        Admin(**sampler.span(rng.uniform(0.3, 3), 3, 5), node="leader", request=Join(name))
        for name in names[member_count:]
    ]
    faults.sort(key=lambda fault: fault.at_s)
    return Schedule(nodes=names, members=names[:member_count], length_s=length_s, faults=tuple(faults))


class _Sampler:
    """A source of random times, nodes and modes. Times are whole milliseconds."""

    def __init__(self, rng: random.Random, nodes: tuple[str, ...], length_s: float) -> None:
        self.rng = rng
        self.nodes = nodes
        self.length_s = length_s

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def span(self, at_s: float, min_s: float, max_s: float) -> dict[str, Any]:
        """Return `at_s` and a random `for_s` between `min_s` and `max_s`, clipped to the schedule."""
        at_s = round(max(0.0, min(at_s, self.length_s)), 3)
        for_s = max(0.0, min(self.rng.uniform(min_s, max_s), self.length_s - at_s))
        return {"at_s": at_s, "for_s": round(for_s, 3)}

    def fit_start(self, at_s: float, duration_s: float) -> float:
        """Return `at_s`, moved earlier if a pattern of `duration_s` would overrun the schedule."""
        return min(at_s, max(0.3, self.length_s - duration_s))

    def victim(self) -> str:
        return self.rng.choice((*ROLES, "leader", self.rng.choice(self.nodes)))

    def sample_nodes(self, count: int) -> tuple[str, ...]:
        return tuple(self.rng.sample(self.nodes, count))

    def mode(self) -> Mode:
        return self.rng.choice(tuple(Mode))


def _bootstrap_faults(draw: _Sampler) -> list[AnyAction]:
    """Stagger the starts, and disturb the bootstrap node before the others have the configuration."""
    starts_s = {node: round(draw.rng.choice((0.0, draw.rng.uniform(0, 1))), 3) for node in draw.nodes}
    faults: list[AnyAction] = [
        Kill(at_s=0.0, for_s=start_s, node=node) for node, start_s in starts_s.items() if start_s
    ]
    first = draw.nodes[0]
    soon_s = starts_s[first] + draw.rng.choice((0.0, draw.rng.uniform(0, 0.01), draw.rng.uniform(0, 0.2)))
    options: tuple[list[AnyAction], ...] = (
        [Kill(**draw.span(soon_s, 0.05, 2), node=first)],
        [Kill(**draw.span(0.0, 1.5, 3), node=first, during_fsync=True)],
        [Cut(**draw.span(soon_s, 0.2, 3), sources=(first,), both_ways=draw.chance(0.7), mode=draw.mode())],
        [
            Clients(**draw.span(0.0, 1, 2), number=8),
            Admin(**draw.span(soon_s, 1, 2), node="leader", request=Leave(first)),
        ],
        [
            Clients(**draw.span(0.0, 1, 2), number=8),
            Admin(at_s=round(min(soon_s, draw.length_s), 3), node="leader", request=Transfer("follower")),
        ],
    )
    return faults + draw.rng.choice(options)


def _isolation(draw: _Sampler, at_s: float) -> list[AnyAction]:
    sides: dict[str, Any] = draw.rng.choice(
        (
            {"sources": (draw.victim(),)},
            {"sources": (draw.victim(),), "both_ways": False},
            {"targets": (draw.victim(),), "both_ways": False},
        )
    )
    return [Cut(**draw.span(at_s, 0.2, 4), **sides, mode=draw.mode())]


def _minority(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Leave the leader (usually) in a minority, so that new entries are replicated but not committed."""
    majority = draw.sample_nodes(len(draw.nodes) // 2 + 1)
    return [Cut(**draw.span(at_s, 0.2, 3), sources=("leader",), targets=majority, mode=draw.mode())]


def _split(draw: _Sampler, at_s: float) -> list[AnyAction]:
    size = draw.rng.randint(1, len(draw.nodes) - 1)
    return [Cut(**draw.span(at_s, 0.2, 4), sources=draw.sample_nodes(size), mode=draw.mode())]


def _partial_partition(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Cut single links to form bridges, chains and rings."""
    pairs = [draw.sample_nodes(2) for _ in range(draw.rng.randint(2, len(draw.nodes) * 2))]
    both_ways = draw.chance(0.5)
    span = draw.span(at_s, 0.3, 4)
    mode = draw.mode()
    return [Cut(**span, sources=(a,), targets=(b,), both_ways=both_ways, mode=mode) for a, b in dict.fromkeys(pairs)]


def _crash(draw: _Sampler, at_s: float) -> list[AnyAction]:
    return [Kill(**draw.span(at_s, 0.0, 3), node=draw.victim(), during_fsync=draw.chance(0.3))]


def _power_failure(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Crash several or all nodes at once."""
    victims = draw.sample_nodes(draw.rng.randint(2, len(draw.nodes)))
    return [Kill(**draw.span(at_s, 0.0, 1), node=node, during_fsync=draw.chance(0.3)) for node in victims]


def _leader_churn(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Crash or isolate successive leaders, each soon after its election."""
    faults: list[AnyAction] = []
    for _ in range(draw.rng.randint(2, 4)):
        span = draw.span(at_s, 0.05, 3)
        if draw.chance(0.5):
            faults.append(Kill(**span, node="leader"))
        else:
            faults.append(Cut(**span, sources=("leader",), both_ways=draw.chance(0.7), mode=draw.mode()))
        at_s += draw.rng.uniform(0.8, 2.0)
    return faults


def _voter_restarts(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Isolate the leader, and restart voters during the following election."""
    faults: list[AnyAction] = [Cut(**draw.span(at_s, 2, 4), sources=("leader",), mode=draw.mode())]
    for node in draw.sample_nodes(min(3, len(draw.nodes))):
        faults.append(Kill(**draw.span(at_s + draw.rng.uniform(0.9, 2.5), 0.0, 0.05), node=node))
    return faults


def _late_votes(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Crash the leader and delay messages by about an election timeout, so that votes arrive a term late."""
    latency_ms = draw.rng.choice((400, 800, 1200))
    late = Delay(
        **draw.span(at_s, 2.5, 5),
        sources=draw.sample_nodes(min(3, len(draw.nodes) - 1)),
        latency_ms=latency_ms,
        jitter_ms=latency_ms,
    )
    return [late, Kill(**draw.span(at_s + 0.1, 2, 4), node="leader")]


def _stale_append_response(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Delay a follower's append response until the same leader's next term.

    By then another leader has overwritten the acknowledged entries everywhere except on that follower. Finally, crash
    the nodes that hold the next writes.
    """
    leader, follower, *others = draw.sample_nodes(len(draw.nodes))
    if not others:
        return []
    at_s = draw.fit_start(at_s, 7)
    late: dict[str, Any] = {"sources": (follower,), "targets": (leader,), "both_ways": False}
    reelected_s = at_s + draw.rng.uniform(4.0, 4.4)
    return [
        # A short burst, so that the interim leader appends fewer entries than `leader`.
        Clients(**draw.span(at_s, 0.9, 1.1), number=40),
        *(
            Admin(**draw.span(at_s + after_s, 0, 0), node="leader", request=Transfer(leader))
            for after_s in (0.1, 2.6, 3.0)
        ),
        Delay(**draw.span(at_s + 0.5, 4.5, 5.5), **late, latency_ms=3000, jitter_ms=500),
        Cut(**draw.span(at_s + 0.6, 1.2, 1.6), sources=(leader,), targets=tuple(others)),
        Cut(**draw.span(at_s + 0.6, 4, 5), sources=(follower,), targets=tuple(others)),
        Cut(**draw.span(at_s + 2, 2.6, 3.6), sources=(leader,), targets=(follower,), both_ways=False),
        Clients(**draw.span(reelected_s, 0.5, 0.6), number=8),
        Cut(**draw.span(reelected_s, 0.5, 0.6), sources=(leader,), targets=tuple(others[1:] or others)),
        *(Kill(**draw.span(reelected_s + 0.6, 1.5, 2.5), node=node) for node in (leader, *others[: len(others) - 2])),
    ]


def _pause(draw: _Sampler, at_s: float) -> list[AnyAction]:
    return [Pause(**draw.span(at_s, 0.1, 3), node=draw.victim())]


def _old_leader_returns(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Isolate the leader under load, and reconnect it just after its successor crashes."""
    span = draw.span(at_s, 1.3, 3)
    back_s = span["at_s"] + span["for_s"] - draw.rng.uniform(0, 0.1)
    return [
        Clients(**draw.span(at_s - 0.2, 0.5, 1), number=8),
        Cut(**span, sources=("leader",), mode=draw.mode()),
        Kill(**draw.span(back_s, 1, 3), node="leader"),
    ]


def _paused_leader(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Pause the leader with responses in flight to it.

    On resuming, it receives those stale responses and new client requests before any message from its successor.
    """
    leader = draw.rng.choice(draw.nodes)
    latency_ms = draw.rng.choice((60, 100, 150))
    at_s = draw.fit_start(at_s, 5.5)
    span = draw.span(at_s + 0.6, 2.5, 4)
    cut_s = span["at_s"] + 2 * latency_ms / 1000
    back_s = span["at_s"] + span["for_s"]
    return [
        Admin(**draw.span(at_s, 0, 0), node="leader", request=Transfer(leader)),
        Clients(**draw.span(at_s + 0.3, 3, 4), number=2),
        Delay(**draw.span(at_s + 0.3, 1, 1), targets=(leader,), both_ways=False, latency_ms=latency_ms),
        Pause(**span, node=leader),
        Cut(**draw.span(cut_s, back_s - cut_s, 4), targets=(leader,), both_ways=False, mode=draw.mode()),
        Clients(**draw.span(back_s - 0.4, 0.4, 0.5), number=10),
    ]


def _divergent_log_after_snapshot(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Isolate and restart a leader with unreplicated entries, so that it loses its commit index.

    Meanwhile the other nodes compact the common log prefix into a snapshot.
    """
    leader, *others = draw.sample_nodes(len(draw.nodes))
    at_s = draw.fit_start(at_s, 5)
    return [
        Admin(**draw.span(at_s, 0, 0), node="leader", request=Transfer(leader)),
        Clients(**draw.span(at_s + 0.3, 0.5, 0.7), number=20),
        Cut(**draw.span(at_s + 0.6, 3, 4), sources=(leader,), mode=draw.mode()),
        *(Admin(**draw.span(at_s + 0.65, 0, 0), node=node, request=TakeSnapshot()) for node in others),
        Kill(**draw.span(at_s + 1.2, 0, 0.5), node=leader),
        # The next leader probes for a match among the old leader's divergent entries.
        Admin(**draw.span(at_s + 3.2, 0.3, 0.4), node="leader", request=Transfer("follower")),
    ]


def _full_restart(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Restart all nodes on slow links, so that clients reach the new leader before it has a commit index."""
    at_s = draw.fit_start(at_s, 5)
    late = draw.span(at_s + 0.5, 3.5, 4.5)
    latency_ms = draw.rng.choice((50, 100))
    return [
        Clients(**draw.span(at_s + 1.7, 1.5, 2), number=8),
        *(Delay(**late, targets=(node,), both_ways=False, latency_ms=latency_ms) for node in draw.nodes),
        *(Kill(**draw.span(at_s + 0.5, 0.1, 0.3), node=node) for node in draw.nodes),
    ]


def _long_inbound_cut(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Cut the leader's inbound links for longer than any election takes."""
    return [Cut(**draw.span(at_s, 11, 16), targets=("leader",), both_ways=False, mode=draw.mode())]


def _noise(draw: _Sampler, at_s: float) -> list[AnyAction]:
    levels = (0.0, 0.02, 0.1, 0.3)
    loss, duplication, reordering = (draw.rng.choice(levels) for _ in range(3))
    return [MessageFaults(**draw.span(at_s, 1, 6), loss=loss, duplication=duplication, reordering=reordering)]


def _delay(draw: _Sampler, at_s: float) -> list[AnyAction]:
    latency_ms = draw.rng.choice((5, 50, 200, 700, 1500))
    side: dict[str, Any] = {draw.rng.choice(("sources", "targets")): (draw.victim(),)}
    span = draw.span(at_s, 0.3, 4)
    return [Delay(**span, **side, both_ways=draw.chance(0.5), latency_ms=latency_ms, jitter_ms=latency_ms // 2)]


def _limit(draw: _Sampler, at_s: float) -> list[AnyAction]:
    side: dict[str, Any] = {draw.rng.choice(("sources", "targets")): (draw.victim(),)}
    span = draw.span(at_s, 0.5, 5)
    rate_kib_s = draw.rng.choice((1, 4, 16, 64))
    faults: list[AnyAction] = [Bandwidth(**span, **side, both_ways=draw.chance(0.3), rate_kib_s=rate_kib_s)]
    if draw.chance(0.5):
        faults.append(Clients(**draw.span(at_s, 0.5, 2), number=6))
    return faults


def _slow_disk(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Slow a node's fsyncs and sometimes crash it, to expose messages sent before their state was persisted."""
    span = draw.span(at_s, 0.5, 4)
    node = draw.victim()
    faults: list[AnyAction] = [SlowDisk(**span, node=node, latency_ms=draw.rng.choice((5, 30, 150, 400)))]
    if draw.chance(0.6):
        crash = draw.span(span["at_s"] + span["for_s"] * draw.rng.random(), 0.0, 1)
        faults.append(Kill(**crash, node=node, during_fsync=draw.chance(0.5)))
    return faults


def _full_disk(draw: _Sampler, at_s: float) -> list[AnyAction]:
    victims = (draw.victim(),) if draw.chance(0.7) else draw.sample_nodes(len(draw.nodes) // 2 + 1)
    return [FullDisk(**draw.span(at_s, 0.2, 3), node=node) for node in victims]


def _drift(draw: _Sampler, at_s: float) -> list[AnyAction]:
    return [ClockDrift(**draw.span(at_s, 1, 9), node=draw.victim(), rate=round(draw.rng.uniform(0.93, 1.07), 3))]


def _membership_change(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Change the membership, half the time during a cut or crash."""
    node = draw.rng.choice(draw.nodes)
    faults: list[AnyAction] = [
        Admin(**draw.span(at_s, 2, 4), node="leader", request=Leave(draw.rng.choice((node, "leader"))))
    ]
    if draw.chance(0.7):
        faults.append(Admin(**draw.span(at_s + draw.rng.uniform(0, 2), 2, 4), node="leader", request=Join(node)))
    if draw.chance(0.3):
        faults.append(Move(**draw.span(at_s, 1, 3), node=draw.victim()))
    if draw.chance(0.5):
        faults += draw.rng.choice((_minority, _crash, _isolation))(draw, at_s + draw.rng.uniform(-0.05, 0.1))
    return faults


def _move(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Move a node to another address, half the time during a cut or crash."""
    faults: list[AnyAction] = [Move(**draw.span(at_s, 1, 4), node=draw.victim())]
    if draw.chance(0.5):
        faults += draw.rng.choice((_minority, _crash, _isolation))(draw, at_s + draw.rng.uniform(0, 1))
    return faults


def _wrong_address(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Join a node at a wrong address, then at its real one. The two requests may overlap."""
    node = draw.victim()
    wrong = draw.span(at_s, 0.2, 3)
    right = draw.span(at_s + draw.rng.uniform(0.1, 2), 1, 4)
    return [JoinAtWrongAddress(**wrong, node=node), Admin(**right, node="leader", request=Join(node))]


def _transfer(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Transfer leadership, half the time to a lagging node."""
    node = draw.rng.choice(draw.nodes)
    if draw.chance(0.5):
        return [Admin(at_s=at_s, node="leader", request=Transfer(draw.rng.choice(("follower", node))))]
    return [
        Clients(**draw.span(at_s - 0.3, 0.5, 1), number=6),
        Delay(**draw.span(at_s - 0.3, 0.5, 1), targets=(node,), both_ways=False, latency_ms=100),
        Admin(at_s=at_s, node="leader", request=Transfer(node)),
    ]


def _late_timeout_now(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Delay the message that starts a leadership transfer until another node has been elected."""
    leader, node = draw.sample_nodes(2)
    # The leader needs a millisecond to confirm that the target has caught up.
    late = draw.span(at_s + 0.501, 2, 3)
    latency_ms = draw.rng.choice((1000, 1700, 2400))
    return [
        Admin(**draw.span(at_s, 0, 0), node="leader", request=Transfer(leader)),
        Admin(**draw.span(at_s + 0.5, 0, 0), node="leader", request=Transfer(node)),
        Delay(**late, sources=(leader,), targets=(node,), both_ways=False, latency_ms=latency_ms),
    ]


def _snapshots(draw: _Sampler, at_s: float) -> list[AnyAction]:
    """Take snapshots, often with an isolated node that will need one, or with duplicated and reordered chunks."""
    faults: list[AnyAction] = [Admin(at_s=at_s, node=node, request=TakeSnapshot()) for node in draw.sample_nodes(2)]
    if draw.chance(0.5):
        faults += _isolation(draw, at_s - draw.rng.uniform(0, 0.3))
    if draw.chance(0.5):
        span = draw.span(at_s, 1, 3)
        faults += [MessageFaults(**span, duplication=0.5, reordering=0.3), Clients(**span, number=4)]
    return faults


_PATTERNS: dict[Callable[[_Sampler, float], list[AnyAction]], int] = {
    _isolation: 5,
    _minority: 4,
    _split: 3,
    _partial_partition: 3,
    _crash: 5,
    _power_failure: 2,
    _leader_churn: 3,
    _voter_restarts: 2,
    _late_votes: 2,
    _stale_append_response: 2,
    _pause: 2,
    _paused_leader: 2,
    _divergent_log_after_snapshot: 2,
    _full_restart: 2,
    _old_leader_returns: 3,
    _noise: 3,
    _delay: 3,
    _limit: 3,
    _slow_disk: 3,
    _full_disk: 2,
    _drift: 1,
    _membership_change: 4,
    _move: 2,
    _wrong_address: 2,
    _transfer: 3,
    _late_timeout_now: 2,
    _snapshots: 4,
}
"""The fault patterns and their weights."""
