"""The helper programs of a system config. They run once per cluster, and faults do not affect them."""

import contextlib
import os
from collections.abc import Callable, Iterator

from bench.systems.config.definition import Definition
from bench.systems.config.node import node_fields
from bench.systems.config.releases import build_argv, search_path
from bench.systems.config.templates import fill_command
from bench.systems.protocol import NodePlan
from faults import stalls
from faults.errors import UserError
from faults.host import host
from faults.processes.managed import launch_program
from faults.unpatched import time

LISTEN_DEADLINE_S = 20.0
POLL_S = 0.02


@contextlib.contextmanager
def running(definition: Definition, node: NodePlan) -> Iterator[Callable[[], list[str]]]:
    """Run the system's helper programs during the block, which begins once `node.helper_ports` all listen.

    Yields a function that describes each helper that has exited. Raises UserError if a helper does not start in time.
    """
    fields = definition.release.fields | node_fields(node, {node.name: node})
    where = definition.at("helpers", "a helper")
    node.shared.mkdir(parents=True, exist_ok=True)
    env = {**os.environ, "PATH": search_path(fields)}
    log = node.shared / "helpers.log"
    with contextlib.ExitStack() as stops:
        helpers = []
        for command in definition.config.helpers:
            program, *_ = fill_command(command, fields)
            argv = build_argv(command, definition.folder, fields)
            process = launch_program(argv, env=env, output=log, name="helper", folder=definition.folder)
            stops.callback(process.kill)
            helpers.append((program, process))

        def exits() -> list[str]:
            return [
                f"{where}: {name} exited with status {helper.exit_code}; keep it in the foreground, and see {log}"
                for name, helper in helpers
                if not helper.alive
            ]

        deadline_s = stalls.awake_s() + LISTEN_DEADLINE_S
        while closed := [name for name, address in node.helper_ports.items() if not host.is_listening(address)]:
            if exited := exits():
                raise UserError(exited[0])
            if stalls.awake_s() > deadline_s:
                raise UserError(f"{where}: nothing listens at {{{closed[0]}}}; see {log}")
            time.sleep(POLL_S)
        yield exits
