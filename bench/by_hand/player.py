"""The player of a case's steps. It makes the same calls as the test that `as_test` writes."""

from collections.abc import Callable, Iterable

from bench.backend.protocol import Workers
from bench.by_hand.parts import renamed
from bench.cluster import Cluster
from bench.core import steps
from bench.core.history import as_declared
from bench.core.steps import Step
from bench.core.workload import Rate
from bench.workloads import request_types
from bench.workloads.key_value.requests import Get, Put
from faults.errors import UserError
from faults.kinds import FAULTS, Fault

RETRIED: dict[str, Callable[[Cluster, str], None]] = {
    "join": Cluster.add_member,
    "leave": Cluster.remove_member,
    "transfer": Cluster.transfer_leadership,
}
"""The methods that repeat an operator's request until it has taken effect."""


def play_steps(cluster: Cluster, all_steps: Iterable[Step]) -> None:
    """Play the steps on a running cluster. Raises WaitTimeoutError if a state of the original run does not come."""
    nodes: dict[str, str] = {}
    load: list[Workers] = []
    for step in all_steps:
        match renamed(step, lambda part: nodes.get(part, part)):
            case steps.AwaitLeader(part, str(other_than), for_s) if for_s is not None:
                nodes[part] = cluster.wait_for_leader(other_than=other_than, may_stay=True, timeout_s=for_s)
            case steps.AwaitLeader(part, other_than):
                nodes[part] = cluster.wait_for_leader(other_than=other_than)
            case steps.PickFollower(part, taken):
                nodes[part] = cluster.others(*taken)[0]
            case steps.StartClients(workload, clients, rate_per_s):
                load.append(cluster.start_clients(workload, clients=clients, rate=Rate(rate_per_s=rate_per_s)))
            case steps.StopClients():
                for workers in load:
                    workers.stop()
            case other:
                _play(cluster, other)


def _play(cluster: Cluster, step: Step) -> None:
    match step:
        case steps.Inject(fault):
            cluster.begin(fault)
        case steps.Heal(None, links, only) if links:
            cluster.network.heal(links, FAULTS[only] if only else Fault)
        case steps.Heal(node, _, only):
            cluster.heal(node, FAULTS[only] if only else Fault)
        case steps.Restart(node, wipe, older, without):
            cluster.restart(node, wipe=wipe, older=older, without=without)
        case steps.Spawn(name):  # The steps may be somebody else's.
            raise UserError(f"refusing to start the application {name}: steps run no command; use `show --as-test`")
        case steps.SetVersion(node, system):
            cluster.set_version(node, system)
        case steps.CopyDisk(node):
            cluster.copy_disk(node)
        case steps.Send():
            _send(cluster, step)
        case steps.Administer(_, request, True) if request.function in RETRIED:
            RETRIED[request.function](cluster, request.arguments[0])
        case steps.Administer(node, request):
            cluster.client(node).call(request)
        case steps.AwaitStepDown(node):
            cluster.wait_until_deposed(node)
        case steps.AwaitCatchUp(node):
            cluster.wait_until(lambda: cluster.caught_up(node), f"{node} has caught up")
        case steps.AwaitConvergence():
            cluster.wait_until_converged()
        case steps.Wait(seconds):
            cluster.wait(seconds)


def _send(cluster: Cluster, step: steps.Send) -> None:
    match as_declared(step.request, request_types()), step.how:
        case Put(key, value), "until a leader serves it":
            cluster.put(key, value)
        case Get(key), "until a leader serves it":
            cluster.read_newest(key)
        case request, "in the background":
            cluster.send(step.node, request)
        case request, _:
            cluster.client(step.node).call(request)
