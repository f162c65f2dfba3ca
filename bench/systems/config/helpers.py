"""The helper programs of a system config. They run once per cluster, and faults do not affect them."""

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.systems.config.node import Fields, find_program, search_path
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
def running(
    commands: tuple[str, ...], folder: Path, node: NodePlan, fields: Fields, where: str
) -> Iterator[Callable[[], list[str]]]:
    """Run the helper `commands` in `folder` during the block, which begins once `node.helper_ports` all listen.

    The block's value is a function that describes each helper that has exited. Raises UserError, prefixed by `where`,
    if a helper exits or does not listen in time.
    """
    node.shared.mkdir(parents=True, exist_ok=True)
    env = {**os.environ, "PATH": search_path(fields)}
    log = node.shared / "helpers.log"
    with contextlib.ExitStack() as stops:
        helpers = []
        for command in commands:
            program, *arguments = fill_command(command, fields)
            argv = [find_program(program, folder, fields), *arguments]
            process = launch_program(argv, env=env, output=log, name="helper", folder=folder)
            stops.callback(process.kill)
            helpers.append((program, process))

        def exits() -> list[str]:
            return [
                f"{where}: {name} exited with status {helper.exit_code}; keep it in the foreground, and see {log}"
                for name, helper in helpers
                if not helper.alive
            ]

        deadline_s = stalls.awake_s() + LISTEN_DEADLINE_S
        while silent := [name for name, address in node.helper_ports.items() if not host.is_listening(address)]:
            if exited := exits():
                raise UserError(exited[0])
            if stalls.awake_s() > deadline_s:
                raise UserError(f"{where}: nothing listens at {{{silent[0]}}}; see {log}")
            time.sleep(POLL_S)
        yield exits
