"""The record of each command of the control API."""

from typing import NamedTuple


class ControlCommand(NamedTuple):
    """The properties of a command. The method of `Commands` with its name, and "_" for "-", performs it."""

    changes_status: bool = False
    needs_clients: bool = False
    """Whether its user counts on the background clients, and so gets a warning if they have died."""
    only_observes: bool = False
    """Whether it adds no evidence for the checks of a running test."""
    refusal_in_test: str = ""
    """The error for a cluster that belongs to a test."""


COMMANDS = {
    "status": ControlCommand(only_observes=True, needs_clients=True),
    "resolve": ControlCommand(only_observes=True),
    "name-followers": ControlCommand(only_observes=True),
    "nodes": ControlCommand(only_observes=True),
    "stacks": ControlCommand(only_observes=True),
    "get": ControlCommand(),
    "put": ControlCommand(),
    "delete": ControlCommand(),
    "copy-disk": ControlCommand(),
    "inject": ControlCommand(changes_status=True, needs_clients=True),
    "heal": ControlCommand(changes_status=True, needs_clients=True),
    "restart": ControlCommand(changes_status=True, needs_clients=True),
    "resume": ControlCommand(changes_status=True),
    "member": ControlCommand(changes_status=True),
    "cut": ControlCommand(changes_status=True),
    "switch": ControlCommand(changes_status=True),
    "rejoin": ControlCommand(changes_status=True),
    "partition": ControlCommand(changes_status=True),
    "workload": ControlCommand(
        changes_status=True,
        needs_clients=True,
        refusal_in_test="cannot run clients in a test's cluster: the test chooses its workload; "
        "call cluster.start_clients",
    ),
    "spawn": ControlCommand(
        changes_status=True,
        refusal_in_test="cannot start an application in a test's cluster: the checks would miss its writes; "
        "call cluster.spawn in the test",
    ),
    "output": ControlCommand(refusal_in_test="cannot follow an application of a test's cluster; use `logs`"),
    "down": ControlCommand(
        refusal_in_test="cannot stop a test's cluster: it ends with its test; interrupt pytest instead"
    ),
}
