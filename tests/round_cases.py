"""Short cases of rounds, and a user's file with rounds that behave in known ways."""

from __future__ import annotations

from pathlib import Path

from bench.core.case import Case, PlannedRound, Rounds
from bench.core.verdict import Visibility
from bench.runs.result import Run
from bench.runs.runner import run_case
from tests.runs import ROUND_SETTINGS

OWN_ROUNDS = '''
from bench.api import Leave, Pause, fault_round
from bench.core.timeline import Logged

@fault_round(needs=["pause"], sources="mydb#1")
def harmless(cluster, context):
    """Pause a follower."""
    cluster.begin(Pause(context.divide().followers[0]))
    cluster.wait_for_writes()
    context.observe("the others serve")

@fault_round(needs=["pause"], sources="mydb#2")
def unseen(cluster, context):
    """Look for a state that is not there."""
    harmless(cluster, context)
    context.observe("all nodes lead", all(map(cluster.leads, cluster.nodes)))

@fault_round(needs=["pause"])
def blind(cluster, context):
    """Observe nothing."""
    cluster.begin(Pause(context.divide().followers[0]))
    cluster.wait_for_writes()

@fault_round(needs=["kill", "pause"])
def too_late(cluster, context):
    """Pause a node that is down."""
    node = context.divide().followers[0]
    cluster.kill(node)
    cluster.begin(Pause(node))
    cluster.wait_for_writes()
    context.observe("the others serve")

@fault_round(needs=["pause"])
def hopeless(cluster, context):
    """Wait for a state that never comes."""
    harmless(cluster, context)
    cluster.wait_until(bool, "two nodes lead", 0.1)

@fault_round(needs=["leave", "leader"])
def refused(cluster, context):
    """Ask a follower again and again for what only the leader does."""
    asked, leaving = context.divide().followers[:2]
    with context.load.paused():
        for _ in range(4):
            assert not cluster.client(asked).call(Leave(leaving)).ok
            cluster.wait(cluster.default_timeout_s)
    context.observe("the follower refuses")

@fault_round(needs=["kill"], each={"process": ["ends", "runs_on"]})
def panic(cluster, context, process):
    """Let a follower log a panic, and then wait for long."""
    node = context.divide().followers[0]
    cluster.timeline.record(Logged(cluster.now_s, node, "panic: no log", panic="panic: no log"))
    if process == "ends":
        cluster.kill(node)
    with context.load.paused():
        until_s = cluster.now_s + 4
        cluster.wait_until(lambda: cluster.now_s > until_s, "the time has passed", 10)

@fault_round
def waits_in_vain(cluster, context):
    """Wait for long, while the cluster serves."""
    cluster.wait_until(lambda: False, "nothing happens", 10)

@fault_round(needs=["kill"])
def two_panics(cluster, context):
    """Let the leader run on after another panic."""
    cluster.timeline.record(Logged(cluster.now_s, context.choose_leader(), "panic: full", panic="panic: full"))
    panic(cluster, context, "ends")

@fault_round(needs=["kill", "pause"])
def pause_after_panic(cluster, context):
    """Inject another fault when a crash is certain."""
    panic(cluster, context, "ends")
    cluster.begin(Pause(context.choose_leader()))

@fault_round
def long_wait(cluster):
    """Wait under load."""
    until_s = cluster.now_s + 6
    cluster.wait_until(lambda: cluster.now_s > until_s, "the time has passed", 10)

@fault_round(needs=["pause"], place="last")
def once(cluster, context):
    """Make the shortest case that a search can have."""
    harmless(cluster, context)

@fault_round(needs=["pause"])
def busy(cluster, context):
    """Write enough for the rarer requests."""
    harmless(cluster, context)
    cluster.wait_for_writes(200)
'''
FAILING = "longer_log"
"""A round that is INVALID with the seeded bug `ack_on_append`."""


def write_rounds(folder: Path) -> Path:
    (file := folder / "rounds.py").write_text(OWN_ROUNDS)
    return file


def case_of(*names: str, seeded_bug: str | None = None) -> Case:
    rounds = tuple(PlannedRound(name, seed) for seed, name in enumerate(names))
    return Case(
        seeded_bug=seeded_bug,
        workload="plain",
        settings=ROUND_SETTINGS.with_profile("low-latency"),
        body=Rounds(rounds=rounds),
    )


def simulate(case: Case, folder: Path) -> Run:
    own = write_rounds(folder)
    return run_case(case, runs=folder / "runs", backend="simulated", visibility=Visibility.BLACK_BOX, round_file=own)
