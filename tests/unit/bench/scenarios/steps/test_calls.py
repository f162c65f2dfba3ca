"""A replay and a generated test make the same calls."""

from collections.abc import Callable
from typing import Any, get_args

import pytest

from bench import api
from bench.api import Cut, Delay, Kill, Link, Mode, Pause, PowerLoss, Shutdown, Trigger, UserError, cuts
from bench.backends.simulated.backend import SimulatedCluster
from bench.core import steps
from bench.core.operations import Access, Invoke, Join, Leave, TakeSnapshot
from bench.scenarios.steps.calls import run_steps
from bench.scenarios.steps.codegen import write_steps
from tests.plans import plan

PUT = Invoke("put", ("leader", "follower"))
GET = Invoke("get", ("x", "linearizable"), Access.LINEARIZABLE_READ)
STEPS: list[steps.Step] = [
    steps.AwaitLeader("leader"),
    steps.PickFollower("follower", ("leader",)),
    steps.AwaitLeader("new_leader", "leader", for_s=5),
    steps.Inject(Kill(("leader", "follower"))),
    steps.Inject(Kill("leader", during_fsync=True)),
    steps.Inject(Kill("any", on=Trigger("sync", node="follower"))),
    steps.Inject(Shutdown("follower")),
    steps.Inject(PowerLoss(("leader",))),
    steps.Inject(Pause("n3")),
    steps.Inject(Cut(sources=("leader",), mode=Mode.HOLD)),
    steps.Inject(Cut(sources=("leader",), both_ways=False)),
    steps.Inject(Cut(links=tuple(cuts.between("leader", "follower")), port="peer")),
    steps.Inject(Delay(links=(Link("leader", "client"),), latency_ms=5)),
    steps.Heal(),
    steps.Heal("leader"),
    steps.Heal("n3", only="Pause"),
    steps.Heal(links=(Link("leader", "follower"),), only="Cut"),
    steps.Restart(("leader", "follower"), wipe=True),
    steps.SetVersion("leader", "etcd@3.6.14"),
    steps.CopyDisk("follower"),
    steps.Send("leader", PUT),
    steps.Send("leader", PUT, how="until a leader serves it"),
    steps.Send("leader", PUT, how="in the background"),
    steps.Send("follower", GET),
    steps.Send("leader", GET, how="until a leader serves it"),
    steps.Administer("leader", Join("follower"), was_served=True),
    steps.Administer("leader", Leave("follower")),
    steps.Administer("follower", TakeSnapshot()),
    steps.StartClients("plain", 2, 5),
    steps.StopClients(),
    steps.AwaitStepDown("leader"),
    steps.AwaitCatchUp("follower"),
    steps.AwaitConvergence(),
    steps.AwaitDeadline(),
    steps.Wait(1, writes=3),
    steps.Wait(0.5),
]


class Spy:
    """An object with any attribute, which appends each call to `calls`."""

    def __init__(self, path: str, calls: list[object]) -> None:
        self._path = path
        self._calls = calls

    def __getattr__(self, name: str) -> "Spy":
        return Spy(f"{self._path}.{name}", self._calls)

    def __call__(self, *arguments: object, **keywords: object) -> object:
        named = {name: comparable(value) for name, value in keywords.items()}
        self._calls.append((self._path, list(map(comparable, arguments)), named))
        return {"cluster.wait_for_leader": "n2", "cluster.others": ["n1", "n3"]}.get(self._path, self)


def comparable(value: object) -> object:
    if isinstance(value, tuple | list | set | frozenset):
        return set(value)
    if callable(value) and not isinstance(value, type):
        value()
        return "a condition"
    return value


def calls_of(run: Callable[[Any], None]) -> list[object]:
    calls: list[object] = []
    run(Spy("cluster", calls))
    return calls


def test_the_printed_calls_are_those_that_are_run() -> None:
    assert set(map(type, STEPS)) == set(get_args(steps.Step)) - {steps.Spawn}
    source = "\n".join(write_steps(STEPS, 3))
    printed = calls_of(lambda cluster: exec(source, {**vars(api), "cluster": cluster}))
    assert printed == calls_of(lambda cluster: run_steps(cluster, STEPS))


def test_a_step_that_stops_no_clients_is_refused() -> None:
    with pytest.raises(UserError, match="no earlier step has started it"):
        run_steps(SimulatedCluster(plan(3)), [steps.StopClients()])
