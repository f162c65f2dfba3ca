"""Steps shared by scenarios."""

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial

from bench.cluster import Client, Cluster
from bench.cluster.final_requests import FinalRequests, new_ending
from bench.cluster.nemesis import Nemesis
from bench.cluster.recovery import Recovery
from bench.core.backend import Workers
from bench.core.case import Case
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Operation, Outcome, Request
from bench.core.schedule import AnyAction, Schedule
from bench.core.workload import OpGenerator, until_done
from bench.workloads import default_workload, find_workload, needs_of
from faults.arguments import converts_arguments
from faults.kinds import FailedFsync, FullDisk, NoMemory

DEFAULT_WRITES = 30
"""Default for `write_more`: enough that several writes are in flight when a fault starts."""
MAX_NAMES = 100
EXIT_S = 3.0
"""The time for a node to exit after a call has failed. Every write meanwhile lengthens the final reads."""


def _retry_on_leader(
    cluster: Cluster, send: Callable[[Client], Operation], what: str, among: Sequence[str] | None = None
) -> Operation:
    """Call `send` with a client of the current leader until its operation is final, and return that operation.

    If the system reports no leader, the nodes take turns.
    """
    turns = itertools.cycle(cluster.backend.with_clients(among or cluster.nodes))

    def attempt() -> Operation | None:
        node = cluster.wait_for_leader(among=among) if cluster.backend.supports("leader") else next(turns)
        operation = send(cluster.client(node))
        return operation if operation.is_final else None

    return cluster.wait_until(attempt, what)


@converts_arguments
def write(cluster: Cluster, key: str, among: Sequence[str] | None = None) -> str:
    """Write until a leader acknowledges, and return that leader.

    An attempt can fail on a busy machine, where a correct leader may lose its lease. Each attempt uses a new key with
    the prefix `key`, because a failed write may still take effect.
    """
    names = (f"{key}-{number}" for number in itertools.count())

    def attempt() -> str | None:
        leader = cluster.wait_for_leader(among=among, key=(name := next(names)))
        operation = cluster.client(leader).call(single_write(cluster, name, "kept"))
        return operation.node if operation.is_final else None

    return cluster.wait_until(attempt, f"a leader acknowledges the write of {key}")


def name_led_by(cluster: Cluster, leader: str, prefix: str) -> str:
    """Return a name for `single_write` that `leader` serves even in a sharded system, and aim at it."""
    for number in range(0 if cluster.backend.supports("one_leader") else MAX_NAMES):
        cluster.backend.aim_at(name := f"{prefix}-{number}")
        if cluster.leads(leader):
            return name
    return prefix


def single_write(cluster: Cluster, name: str, text: str) -> Request:
    """Return a write of the system's workload, such as a put. Use each name once. Raises UnsupportedError."""
    cluster.backend.require("single_writes")
    write = default_workload(cluster.backend).write
    assert write is not None
    return write(name, text)


@converts_arguments
def put(cluster: Cluster, key: str, value: str, among: Sequence[str] | None = None) -> str:
    """Set `key` to `value`, retrying until a leader `among` these nodes acknowledges, and return that node.

    If the system reports no leader, try each node.
    """
    cluster.backend.aim_at(key)
    what = f"a leader acknowledges {key} = {value}"
    return _retry_on_leader(cluster, lambda client: client.put(key, value), what, among).node


@converts_arguments
def retry_until_final(cluster: Cluster, write: Request) -> Operation:
    """Retry a write until its outcome is known. It needs a client ID and sequence number for safe retries."""
    return _retry_on_leader(cluster, lambda client: client.call(write), f"{write.describe()} has a final response")


@contextmanager
def background_requests(cluster: Cluster, requests: Mapping[str, Request]) -> Iterator[list[Operation]]:
    """Send each node its request in the background, and wait for the results when the block exits.

    The yielded list then holds the operations. A node without a majority can take many seconds to respond.
    """
    operations: list[Operation] = []

    def send_once(request: Request) -> OpGenerator:
        operations.append((yield request))

    workers = cluster.backend.workers([send_once(request) for request in requests.values()], list(requests))
    workers.start(at_once=True)
    yield operations
    cluster.wait_until(lambda: workers.idle, "all background requests complete")


@converts_arguments
def read_newest(cluster: Cluster, key: str, among: Sequence[str] | None = None) -> str | None:
    """Read linearizably, with retries, on a leader `among` these nodes. If the system reports no leader, try each."""
    cluster.backend.aim_at(key)
    read = _retry_on_leader(cluster, lambda client: client.get(key, consistent=True), f"a leader reads {key}", among)
    value: str | None = read.value
    return value


@converts_arguments
def read_back(cluster: Cluster) -> None:
    """Read every acknowledged write on each node that serves, without healing anything. The checks see the results."""
    workload = default_workload(cluster.backend)
    FinalRequests(cluster.backend, workload, new_ending(cluster.backend, workload)).read_what_is_served()


@converts_arguments
@contextmanager
def verified_writes(cluster: Cluster) -> Iterator[Workers]:
    """Write during the block, and then recover."""
    with cluster.run_clients() as load:
        yield load
    cluster.recover()


@converts_arguments
def send_in_background(cluster: Cluster, node: str, request: Request) -> None:
    """Send `request` to `node` once, without waiting for its response. The history gets its outcome."""
    cluster.backend.workers([until_done(request, lambda: False)], [cluster.resolve(node)]).start(at_once=True)


@converts_arguments
def wait_for_election(cluster: Cluster, leader: str, at_most_s: float) -> str:
    """Give another node `at_most_s` seconds to replace `leader`, and return the leader then, which may be the same."""
    try:
        return cluster.wait_for_leader(other_than=leader, timeout_s=at_most_s)
    except WaitTimeoutError:
        cluster.annotate(f"no other node replaced the leader {leader} within {at_most_s:g} s")
        return cluster.wait_for_leader()


@converts_arguments
def wait_until_deposed(cluster: Cluster, leader: str) -> None:
    """Wait until `leader` steps down or is replaced. Without a lease it may keep reporting itself leader."""
    leader = cluster.resolve(leader)
    what = f"{leader} steps down or is replaced"
    cluster.wait_until(lambda: (current := cluster.leader()) is None or current.name != leader, what)


@converts_arguments
def write_more(cluster: Cluster, load: Workers, count: int = DEFAULT_WRITES) -> None:
    goal = load.acknowledged() + count
    cluster.wait_until(lambda: load.acknowledged() >= goal, f"{count} more writes")


@converts_arguments
def restart_and_catch_up(cluster: Cluster, node: str) -> None:
    node = cluster.restart(node)
    cluster.wait_until(partial(cluster.caught_up, node), f"{node} has caught up")


@converts_arguments
def inject_until_exit(cluster: Cluster, fault: FullDisk | FailedFsync | NoMemory) -> str:
    """Begin a fault that lasts until its node's restart, wait for the node to exit, and return its name.

    A node that keeps running is killed. That is no violation: a correct node may serve reads and reject writes.
    """
    node = str(*cluster.begin(fault))
    what = f"{node} stops because it is {fault.state}"
    try:
        cluster.wait_until(lambda: not cluster.is_running(node) or cluster.injector.hits([node]), what)
        cluster.wait_until(lambda: not cluster.is_running(node), what, 20 if isinstance(fault, NoMemory) else EXIT_S)
    except WaitTimeoutError:
        cluster.annotate(f"{node} kept running although it was {fault.state}, and was killed")
        cluster.kill(node)
    return node


@converts_arguments
def write_then_restart(cluster: Cluster, load: Workers, node: str) -> None:
    """Keep writing while `node` is down, then restart it and wait for it to catch up."""
    cluster.wait_for_leader(other_than=node)
    write_more(cluster, load)
    restart_and_catch_up(cluster, node)


@converts_arguments
def repeat_on_new_key(cluster: Cluster, steps: Callable[[Client, str], Sequence[Operation]]) -> list[Operation]:
    """Call `steps` with a client of the leader and a new key, repeating until every outcome is known."""
    keys = (f"key-{number}" for number in itertools.count())

    def attempt() -> list[Operation]:
        key = next(keys)
        operations = list(steps(cluster.client(cluster.wait_for_leader(key=key)), key))
        return operations if all(operation.is_final for operation in operations) else []

    return cluster.wait_until(attempt, "a leader completes all operations")


# Scheduled faults


@converts_arguments
def play_faults(
    cluster: Cluster,
    faults: Sequence[AnyAction],
    *,
    length_s: float | None = None,
    workload: str = "mixed",
    rate_per_s: float | None = None,
    retries: bool = True,
) -> None:
    """Run the scheduled faults and client load, then wait until the cluster converges and serves requests.

    Unsupported faults are skipped and noted in the timeline. Raises UnsupportedError for an unsupported workload.
    """
    plan, retries = cluster.plan, retries and cluster.why_unsupported("deduplication") is None
    cluster.backend.require(*needs_of(workload, retries=retries))
    length_s = max((fault.at_s + fault.for_s for fault in faults), default=0.0) if length_s is None else length_s
    case = Case(
        schedule=Schedule(nodes=plan.nodes, members=plan.members, length_s=length_s, faults=tuple(faults)),
        settings=plan.settings,
        seed=plan.seed,
        workload=workload,
        rate_per_s=rate_per_s,
        retries=retries,
    )
    unsupported = {need: reason for need in case.needs if (reason := cluster.why_unsupported(need)) is not None}
    for need, reason in unsupported.items():
        cluster.annotate(f"skipping the faults that need {need}: {reason}")
    Nemesis(cluster, case.without(frozenset(unsupported))).play()
    Recovery(cluster.backend, cluster.injector, find_workload(workload, cluster.backend)).run()


# Members


@converts_arguments
def members(cluster: Cluster) -> tuple[str, ...]:
    """Return the members according to the leader."""
    return cluster.wait_until(lambda: cluster.status(cluster.wait_for_leader()), "a leader reports its status").members


@converts_arguments
def followers(cluster: Cluster, leader: str) -> list[str]:
    """Return the members other than `leader`."""
    leader = cluster.resolve(leader)
    return [node for node in members(cluster) if node != leader]


@converts_arguments
def add_member(cluster: Cluster, node: str) -> None:
    """Add the node, retrying until it is a voter."""
    node = cluster.resolve(node)
    _retry_on_leader(cluster, lambda client: client.join(node), f"{node} has joined")
    cluster.wait_until(lambda: node in members(cluster), f"{node} is a member")  # Some systems promote it later.


@converts_arguments
def remove_member(cluster: Cluster, node: str) -> None:
    """Remove the node, retrying until it is no longer a member."""
    node = cluster.resolve(node)

    def try_leave() -> bool:
        operation = cluster.client(cluster.wait_for_leader()).leave(node)
        return operation.outcome is Outcome.OK or node not in members(cluster)

    cluster.wait_until(try_leave, f"{node} has left")


@converts_arguments
def transfer_leadership(cluster: Cluster, to: str) -> None:
    """Transfer leadership to `to`, retrying until it leads."""
    to = cluster.resolve(to)

    def leads() -> bool:
        leader = cluster.wait_for_leader()
        return leader == to or cluster.client(leader).transfer(to).outcome is Outcome.OK

    cluster.wait_until(leads, f"leadership goes to {to}")
    cluster.wait_for_leader(among=[to])
