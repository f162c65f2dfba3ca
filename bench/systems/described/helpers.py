"""The helper programs of a described system: they run once per cluster, and no fault hits them."""

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.systems.described.node import Fields, find_program, search_path
from bench.systems.described.templates import fill_command
from bench.systems.protocol import NodePlan
from faults.errors import UserError
from faults.network.listening import is_listening
from faults.processes.managed import launch_program
from faults.unpatched import time

LISTEN_DEADLINE_S = 20.0
POLL_S = 0.02


@contextlib.contextmanager
def running(
    commands: tuple[str, ...], folder: Path, node: NodePlan, fields: Fields, where: str
) -> Iterator[Callable[[], list[str]]]:
    """Do what `System.running_helpers` says, once their ports listen. Raises UserError, prefixed by `where`."""
    node.shared.mkdir(parents=True, exist_ok=True)
    env, log = {**os.environ, "PATH": search_path(fields)}, node.shared / "helpers.log"
    with contextlib.ExitStack() as stops:
        helpers = []
        for program, *arguments in (fill_command(command, fields) for command in commands):
            argv = [find_program(program, folder, fields), *arguments]
            helpers.append((program, launch_program(argv, env=env, output=log, name="helper", folder=folder)))
            stops.callback(helpers[-1][1].kill)

        def exits() -> list[str]:
            exited = ((program, helper.exit_code) for program, helper in helpers if not helper.alive)
            return [
                f"{where}: {name} exited with status {status}; keep it in the foreground, and see {log}"
                for name, status in exited
            ]

        deadline_s = time.monotonic() + LISTEN_DEADLINE_S
        while silent := [name for name, address in node.helper_ports.items() if not is_listening(address)]:
            if exits() or time.monotonic() > deadline_s:
                raise UserError(next(iter(exits()), f"{where}: nothing listens at {{{silent[0]}}}; see {log}"))
            time.sleep(POLL_S)
        yield exits
