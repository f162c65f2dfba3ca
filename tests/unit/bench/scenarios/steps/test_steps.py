"""From commands to steps, and from steps to a replay and a test, on simulated clusters."""

import ast
import inspect
import re
import runpy
from collections.abc import Callable, Iterable
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from bench.api import CLIENT, Cluster, Cut, Delay, Evidence, Get, Kill, Link, Pause, Put, Toxic, cuts
from bench.backends.simulated.backend import SimulatedCluster
from bench.control.command_log import record_last_state, recording_commands
from bench.core import steps
from bench.core.analysis.periods import fault_periods
from bench.core.case import Case
from bench.core.operations import Invoke, Request, TakeSnapshot, Transfer
from bench.core.steps import Steps
from bench.core.timeline import FaultBegan, UserCommand
from bench.replays import case_file
from bench.scenarios.steps.calls import run_steps
from bench.scenarios.steps.codegen import write_steps, write_test
from bench.scenarios.steps.derivation import derive_steps
from bench.workloads.key_value.requests import Freshness
from faults.errors import UserError
from tests.docs import PAGES
from tests.plans import plan


class Person:
    """Gives commands with the names of nodes, and records them as the control API does."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.pause = cluster.wait
        self.leader = cluster.wait_for_leader()
        self.followers = cluster.others(self.leader)
        self.pause(1)
        cluster.backend.poll_statuses()

    def do(self, command: steps.Command) -> None:
        with recording_commands(self.cluster) as commands:
            run_steps(self.cluster, [command])
            commands.append(command)
        self.pause(0.2)

    def send(self, node: str, request: Request) -> None:
        with recording_commands(self.cluster) as commands:
            op = self.cluster.client(node).call(request)
            stored = Invoke(request.function, request.arguments, request.access)
            commands.append(steps.Send(op.node, stored, op.ok, op.outcome))
        self.pause(0.2)

    def cut(self, near: list[str], far: list[str]) -> None:
        self.do(steps.Inject(Cut(links=tuple(sorted(cuts.split(near, far))))))


def failover(person: Person) -> None:
    """
    old_leader = cluster.wait_for_leader()
    cluster.put("x", "1")
    cluster.wait_until_converged()
    cluster.network.isolate(old_leader)
    new_leader = cluster.wait_for_leader(other_than=old_leader)
    cluster.wait(100.2)
    cluster.put("x", "2")
    read = cluster.client(old_leader).get("x", consistent=True)  # recorded: failed
    if read.ok:
        assert read.value == "2"
    cluster.heal()
    cluster.wait_until_converged()
    follower = cluster.others(old_leader, new_leader)[0]
    cluster.kill(follower)
    """
    person.send("leader", Put("x", "1"))
    person.cut([person.leader], person.followers)
    person.pause(100)
    person.send("leader", Put("x", "2"))
    person.send(person.leader, Get("x", Freshness.LINEARIZABLE))
    person.do(steps.Heal())
    person.pause(10)
    person.do(steps.Inject(Kill(person.cluster.others(person.leader, "leader")[0])))


def link_by_link(person: Person) -> None:
    """
    old_leader = cluster.wait_for_leader()
    cluster.wait_until_converged()
    follower_1 = cluster.others(old_leader)[0]
    cluster.network.cut(cuts.between(old_leader, follower_1))
    cluster.wait(2.2)
    follower_2 = cluster.others(old_leader, follower_1)[0]
    cluster.network.cut(cuts.between(old_leader, follower_2))
    new_leader = cluster.wait_for_leader(other_than=old_leader)
    cluster.wait(10.2)
    follower_3 = cluster.others(old_leader, new_leader)[0]
    cluster.pause(follower_3)
    cluster.wait_until_deposed(new_leader)
    cluster.wait(10.2)
    cluster.resume(follower_3)
    """
    person.cut([person.leader], person.followers[1:])
    person.pause(2)
    person.cut([person.leader], person.followers[:1])
    person.pause(10)
    (follower,) = person.cluster.others(person.leader, "leader")
    person.do(steps.Inject(Pause(follower)))
    person.pause(10)
    person.do(steps.Heal(follower, only="Pause"))


def slow_leader(person: Person) -> None:
    """
    old_leader = cluster.wait_for_leader()
    cluster.wait_until_converged()
    cluster.begin(Delay(sources=[old_leader], latency_ms=3000))
    cluster.wait_for_leader(other_than=old_leader, may_stay=True, timeout_s=20)
    cluster.wait(10.2)
    cluster.client(old_leader).put("x", "1")  # recorded: failed
    cluster.read_newest("x")  # recorded: ok
    """
    person.do(steps.Inject(Delay(links=tuple(cuts.isolate(person.leader, person.followers)), latency_ms=3000)))
    person.pause(10)
    person.send(person.leader, Put("x", "1"))
    person.send("leader", Get("x", Freshness.LINEARIZABLE))


def restart_under_load(person: Person) -> None:
    """
    leader = cluster.wait_for_leader()
    cluster.wait_until_converged()
    cluster.start_clients("plain", clients=1, rate=Rate(rate_per_s=2))
    follower = cluster.others(leader)[0]
    cluster.kill(follower)
    cluster.wait_under_load(40.2, writes=N)
    cluster.restart(follower)
    cluster.wait_until(lambda: cluster.caught_up(follower), "follower has caught up")
    cluster.wait_under_load(3.2, writes=N)
    cluster.client(follower).snapshot()
    """
    person.do(steps.StartClients("plain", 1, 2))
    person.do(steps.Inject(Kill(person.followers[1])))
    person.pause(40)
    person.do(steps.Restart(person.followers[1]))
    person.pause(3)
    person.do(steps.Administer(person.followers[1], TakeSnapshot()))


def long_partition(person: Person) -> None:
    """
    old_leader = cluster.wait_for_leader()
    cluster.wait_until_converged()
    cluster.network.isolate(old_leader)
    cluster.wait_for_leader(other_than=old_leader)
    cluster.wait(60.2)
    cluster.heal()
    cluster.wait_until_converged()
    cluster.start_clients("plain", clients=1, rate=Rate(rate_per_s=0.1))
    cluster.wait(30)  # recorded: 40 s
    cluster.read_newest("x")  # recorded: ok
    """
    person.cut([person.leader], person.followers)
    person.pause(60)
    person.do(steps.Heal())
    person.pause(5)
    person.do(steps.StartClients("plain", 1, 0.1))
    person.pause(40)
    person.send("leader", Get("x", Freshness.LINEARIZABLE))


def former_leader(person: Person) -> None:
    """
    old_leader = cluster.wait_for_leader()
    cluster.wait_until_converged()
    follower_1 = cluster.others(old_leader)[0]
    cluster.transfer_leadership(follower_1)
    new_leader = cluster.wait_for_leader()
    cluster.wait_until_converged()
    follower_2 = cluster.others(new_leader)[0]
    cluster.network.cut(cuts.between(new_leader, follower_2))
    """
    person.do(steps.Administer(person.leader, Transfer(person.followers[0]), was_served=True))
    person.pause(3)
    person.cut([person.leader], person.followers[:1])


Script = Callable[[Person], None]
each_script = pytest.mark.parametrize(
    "script", [failover, link_by_link, slow_leader, restart_under_load, long_partition, former_leader]
)


def steps_of(script: Script, seed: int = 0) -> tuple[steps.Step, ...]:
    with SimulatedCluster(plan(3, seed=seed)) as cluster:
        script(Person(cluster))
        return derive_steps(cluster.backend.evidence(), cluster.plan, violation_s=0)


@each_script
@pytest.mark.parametrize("seed", range(3))
def test_the_body_is_the_scripts_docstring_whichever_node_wins(script: Script, seed: int) -> None:
    body = "\n".join(write_steps(steps_of(script, seed), 3, asserts=True))
    assert re.sub(r"writes=\d+", "writes=N", body) == inspect.getdoc(script)


@each_script
def test_the_test_and_the_replay_of_the_stored_case_do_the_same(script: Script, tmp_path: Path) -> None:
    body = Case.from_json(Case(body=Steps(steps=steps_of(script))).to_json()).body
    assert isinstance(body, Steps)
    file = tmp_path / "generated.py"
    file.write_text(write_test(write_steps(body.steps, 3, asserts=True), name="it", about=["It."], marker={}))

    with SimulatedCluster(plan(3, seed=7)) as tested, SimulatedCluster(plan(3, seed=7)) as replayed:
        runpy.run_path(str(file))["test_it"](tested)
        run_steps(replayed, body.steps)

    assert list(tested.history) == list(replayed.history)
    assert fault_times(tested) == fault_times(replayed) != []


def test_the_commands_of_the_readme_give_its_test_except_for_the_pauses() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        person = Person(cluster)
        person.send("leader", Put("price", "10"))
        person.cut([person.leader], person.followers)
        person.pause(5)
        person.send("leader", Put("price", "12"))
        person.do(steps.Heal())
        person.pause(5)
        record_last_state(cluster)
        derived = derive_steps(cluster.backend.evidence(), cluster.plan)

    def without_pauses(lines: Iterable[str]) -> list[str]:
        return [line.strip() for line in lines if "cluster.wait(" not in line]

    shown = PAGES["README.md"].partition("def test_recorded_steps(cluster):\n")[2].partition("```")[0]
    assert without_pauses(write_steps(derived, 3, asserts=True)) == without_pauses(shown.splitlines())


def fault_times(cluster: Cluster) -> list[object]:
    return [(period.target, period.state, period.since_s, period.until_s) for period in fault_periods(cluster.timeline)]


@pytest.mark.parametrize("text", ['"""\nimport os\n"""', "'\\", '\\"); import os; ("', "\rimport os"])
def test_no_text_of_a_run_becomes_code(text: str) -> None:
    send = steps.Send("n1", Invoke("put", (text, text)), seen=text)
    source = write_test(write_steps([send], 3, asserts=True), name=text, about=[text], marker={"system": text})
    nodes = list(ast.walk(ast.parse(source)))
    assert [node.name for node in nodes if isinstance(node, ast.alias)] == ["pytest"]
    assert [node.value for node in nodes if isinstance(node, ast.Constant)].count(text) == 3


@pytest.mark.parametrize(
    "step",
    [
        '{"step": "SetVersion", "node": "n1", "system": "etcd@./program"}',
        '{"step": "AwaitLeader", "part": "import os; leader"}',
        '{"step": "Heal", "only": "exit()"}',
    ],
)
def test_a_case_cannot_bring_code_in_a_step(step: str, tmp_path: Path) -> None:
    body = f'{{"kind": "steps", "steps": [{step}]}}'
    (tmp_path / "case.json").write_text(f'{{"version": 3, "system": "etcd", "body": {body}}}')
    with pytest.raises(UserError, match=r"refusing the version|at body.steps"):
        case_file.load(tmp_path / "case.json")


def test_an_application_keeps_its_name_and_follows_the_part_of_its_node() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        person = Person(cluster)
        leader = person.leader
        unplugged = cuts.split([leader], [*person.followers, "alice", CLIENT])
        for command in (
            steps.Spawn("alice", ("worker", f'{{"url": "{{client:{leader}}}"}}', "{client:all}")),
            steps.Inject(Cut(links=tuple(sorted(cuts.isolate("alice", cluster.nodes))))),
            steps.Inject(Pause("alice")),
            steps.Inject(Delay(links=tuple(sorted(cuts.isolate(CLIENT, cluster.nodes))), latency_ms=5)),
            steps.Inject(Cut(links=(Link(leader, CLIENT),))),
            steps.Inject(Cut(links=tuple(sorted(unplugged)))),
        ):
            with recording_commands(cluster) as commands:
                commands.append(command)
            person.pause(0.2)
        lines = write_steps(derive_steps(cluster.backend.evidence(), cluster.plan, violation_s=0), 3)
    assert lines[lines.index('cluster.pause("alice")') + 1] == "cluster.wait(0.2)"
    *commands_written, last = (line for line in lines if not line.startswith(("cluster.wait", "follower")))
    assert commands_written == [
        "leader = cluster.wait_for_leader()",
        """cluster.spawn("alice", ["worker", f'{{"url": "{{client:{leader}}}"}}', "{client:all}"])""",
        'cluster.network.isolate("alice")',
        'cluster.pause("alice")',
        'cluster.begin(Delay(sources=["client"], latency_ms=5))',
        'cluster.network.cut([Link(leader, "client")])',
    ]
    assert last == 'cluster.network.cut(cuts.split([leader], ["alice", "client", follower_1, follower_2]))'


@pytest.mark.parametrize("text", ["{__import__('os')}", '"{exit()}', "\\", "}{"])
def test_no_word_of_a_command_becomes_code(text: str) -> None:
    spawn = steps.Spawn("alice", (f"{text}{{client:leader}}{text}",))
    cluster = MagicMock()
    cluster.wait_for_leader.return_value = "n2"
    exec("\n".join(write_steps([steps.AwaitLeader("leader"), spawn], 3)), {"cluster": cluster})
    cluster.spawn.assert_called_once_with("alice", [f"{text}{{client:n2}}{text}"])


def test_a_follower_that_is_stopped_after_an_election_is_never_the_leader_of_a_replay() -> None:
    def script(person: Person) -> None:
        cluster = person.cluster
        person.do(steps.Inject(Kill(cluster.nodes)))
        person.do(steps.Heal())
        leader = cluster.wait_for_leader()
        person.pause(1)
        person.do(steps.Inject(Kill(cluster.others(leader)[0])))
        person.do(steps.Inject(Kill(leader)))

    recorded = steps_of(script)
    for seed in range(6):
        with SimulatedCluster(plan(3, seed=seed)) as cluster:
            run_steps(cluster, recorded)
            assert sum(map(cluster.is_running, cluster.nodes)) == 1


def test_convergence_behind_a_toxic_is_not_awaited() -> None:
    link = Link("n1", "n2")
    toxic = Toxic(links=(link,), type="timeout")
    heal = UserCommand(2.0, 2.0, commands=(steps.Heal(),), leader="n1", has_converged=True)
    restart = UserCommand(1.0, 1.0, commands=(steps.Restart("n3"),), leader="n1")
    evidence = Evidence((), {}, (FaultBegan(0.5, 1, toxic, (link,)), restart, heal))
    assert steps.AwaitConvergence() not in derive_steps(evidence, plan(3))


def test_a_heal_names_the_links_of_its_fault_after_an_election() -> None:
    def script(person: Person) -> None:
        for follower in person.followers:
            person.cut([person.leader], [follower])
        person.pause(3)
        person.do(steps.Heal(links=tuple(cuts.between(person.leader, person.followers[0]))))

    *earlier, heal = steps_of(script)
    cut = next(step.fault for step in earlier if isinstance(step, steps.Inject))
    assert isinstance(cut, Cut)
    assert isinstance(heal, steps.Heal)
    assert set(heal.links) == set(cut.links)
