"""What several scenarios begin or end with."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial

from bench.core.case import Case
from bench.core.cluster import Client, Cluster, UnsupportedError, Workers
from bench.core.nemesis import Nemesis
from bench.core.operations import Operation, Outcome, Request, WriteRequest, acknowledged_keys
from bench.core.schedule import AnyFault, Schedule
from bench.core.workload import OpGenerator, needs_of

WRITES = 30
"""Enough to have several under way whenever something happens."""
AT_ONCE = 500
"""How many keys are read in one request."""


def write(cluster: Cluster, key: str, among: Sequence[str] | None = None) -> str:
    """Have a write acknowledged, and return by whom. This is what a majority owes: that a write succeeds before long.

    Not that the first one does: on a starved machine a leader goes without answers for longer than its lease, steps
    down as it must, and the write is refused. Each try has a key of its own, since one that failed may yet take effect.
    """
    keys = (f"{key}-{number}" for number in itertools.count())

    def acknowledged() -> str | None:
        leader = cluster.wait_for_leader(among=among)
        return leader if cluster.client(leader).put(next(keys), "kept").outcome is Outcome.OK else None

    return cluster.wait_until(acknowledged, f"a leader acknowledges the write of {key}") or ""


def put(cluster: Cluster, key: str, value: str, among: Sequence[str] | None = None) -> str:
    """As `write`, for a key that is written again and again; returns who acknowledged this value of it."""

    def acknowledged() -> str | None:
        leader = cluster.wait_for_leader(among=among)
        return leader if cluster.client(leader).put(key, value).outcome is Outcome.OK else None

    return cluster.wait_until(acknowledged, f"a leader acknowledges {key} = {value}") or ""


def decide(cluster: Cluster, write: WriteRequest) -> Operation:
    """What became of a write that names its client: it may be asked for until somebody knows."""

    def decided() -> Operation | None:
        told = cluster.client(cluster.wait_for_leader()).call(write)
        return told if told.decided else None

    return cluster.wait_until(decided, f"a leader decides {write}")


@contextmanager
def asking(cluster: Cluster, questions: Mapping[str, Request]) -> Iterator[list[Operation]]:
    """Ask each of these nodes its question at once, and go on. What came of them is in the list when the block has
    ended: a node without a majority may let its client wait for many seconds."""
    told: list[Operation] = []

    def once(asked: Request) -> OpGenerator:
        told.append((yield asked))

    workers = cluster.workers([once(asked) for asked in questions.values()], list(questions))
    workers.start(at_once=True)
    yield told
    cluster.wait_until(lambda: workers.idle, "the answers of all who were asked")


def read_newest(cluster: Cluster, key: str, among: Sequence[str] | None = None) -> str | None:
    """What a linearizable read of it has, once a leader answers one; or anybody does, where nobody knows who leads."""
    reads: list[Operation] = []
    turns = itertools.cycle(among or cluster.nodes)

    def answered() -> bool:
        node = cluster.wait_for_leader(among=among) if cluster.why_unsupported("leader") is None else next(turns)
        reads.append(cluster.client(node).get(key, consistent=True))
        return reads[-1].outcome is Outcome.OK

    cluster.wait_until(answered, f"a leader reads {key}")
    return reads[-1].value


def read_back(cluster: Cluster) -> None:
    """Read every acknowledged key from every member; to be called when all agree. The checker judges what came back.
    Where nobody knows what a member has, the newest value of each key is read."""
    keys = acknowledged_keys(cluster.history)
    if cluster.why_unsupported("progress") is not None:
        for key in keys:
            read_newest(cluster, key)
        return
    for node in members(cluster):
        client = cluster.client(node)
        for start in range(0, len(keys), AT_ONCE):
            cluster.wait_until(partial(_answers, client, keys[start : start + AT_ONCE]), f"{node} answers a read")


def _answers(client: Client, keys: Sequence[str]) -> bool:
    return client.get_all(keys).outcome is Outcome.OK


def wait_until_deposed(cluster: Cluster, leader: str) -> None:
    """Wait until a leader that has lost its majority leads no more, or another node leads. Without a lease it may go on
    to report itself leader."""

    def deposed() -> bool:
        found = cluster.leader()
        return found is None or found.name != leader

    cluster.wait_until(deposed, f"{leader} leads no more, or another node does")


def write_more(cluster: Cluster, load: Workers, count: int = WRITES) -> None:
    goal = load.acknowledged() + count
    cluster.wait_until(lambda: load.acknowledged() >= goal, f"{count} more writes")


def restart_and_catch_up(cluster: Cluster, node: str) -> None:
    """Start a node again, and wait until it has what the others have."""
    cluster.restart(node)
    cluster.wait_until(partial(cluster.caught_up, node), f"{node} has caught up")


def write_without_then_restart(cluster: Cluster, load: Workers, gone: str) -> None:
    """The others write on without a node that has gone down, and then it comes back."""
    cluster.wait_for_leader(other_than=gone)
    write_more(cluster, load)
    restart_and_catch_up(cluster, gone)


def undisturbed(cluster: Cluster, story: Callable[[Client, str], Sequence[Operation]]) -> list[Operation]:
    """What a leader answers to all of a story, told of a key of its own, when it was leader until the end."""
    keys = (f"story-{number}" for number in itertools.count())

    def told() -> list[Operation]:
        operations = list(story(cluster.client(cluster.wait_for_leader()), next(keys)))
        return operations if all(operation.decided for operation in operations) else []

    return cluster.wait_until(told, "a leader that answers all")


# Faults that come by the clock


def play_faults(
    cluster: Cluster,
    faults: Sequence[AnyFault],
    *,
    length_s: float | None = None,
    workload: str = "mixed",
    rate_per_s: float | None = None,
    retries: bool = True,
) -> None:
    """Let each of these faults begin and end at its time, `Clients` among them, and then wait until all nodes agree and
    clients are served. What this cluster cannot do is left out, and the timeline says so. Raises UnsupportedError for
    what clients cannot ask here."""
    plan, retries = cluster.plan, retries and cluster.why_unsupported("identity") is None
    for need in needs_of(workload, retries=retries):
        if (reason := cluster.why_unsupported(need)) is not None:
            raise UnsupportedError(reason)
    length_s = max((fault.at_s + fault.for_s for fault in faults), default=0.0) if length_s is None else length_s
    whole = Case(
        schedule=Schedule(nodes=plan.nodes, members=plan.members, length_s=length_s, faults=tuple(faults)),
        settings=plan.settings,
        seed=plan.seed,
        workload=workload,
        rate_per_s=rate_per_s,
        retries=retries,
    )
    cannot = {need: reason for need in whole.needs if (reason := cluster.why_unsupported(need)) is not None}
    for need, reason in cannot.items():
        cluster.remark(f"leaves out what needs {need}: {reason}")
    Nemesis(cluster, whole.without(frozenset(cannot))).play()


# Members


def members(cluster: Cluster) -> tuple[str, ...]:
    """As the leader has them."""
    status = cluster.wait_until(lambda: cluster.status(cluster.wait_for_leader()), "a leader that answers")
    return status.members if status else ()


def followers(cluster: Cluster, leader: str) -> list[str]:
    return [node for node in members(cluster) if node != leader]


def add_member(cluster: Cluster, node: str) -> None:
    """Join the node, asking again where a leader could not see to it; who votes already is told that all is well."""

    def votes() -> bool:
        return cluster.client(cluster.wait_for_leader()).join(node).outcome is Outcome.OK

    cluster.wait_until(votes, f"{node} has joined")


def remove_member(cluster: Cluster, node: str) -> None:
    """Have the node leave, asking again until it is no member any more."""

    def gone() -> bool:
        left = cluster.client(cluster.wait_for_leader()).leave(node)
        return left.outcome is Outcome.OK or node not in members(cluster)

    cluster.wait_until(gone, f"{node} has left")


def transfer_leadership(cluster: Cluster, to: str) -> None:
    """Have this node lead."""

    def leads() -> bool:
        leader = cluster.wait_for_leader()
        return leader == to or cluster.client(leader).transfer(to).outcome is Outcome.OK

    cluster.wait_until(leads, f"leadership goes to {to}")
    cluster.wait_for_leader(among=[to])
