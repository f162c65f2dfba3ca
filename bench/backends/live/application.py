"""A user's application that runs beside the nodes.

The syscall interceptor redirects its connections to its own links, whichever node address it dials. It is not a cluster
member: it has separate timeline records, which the membership and the checks ignore.
"""

import os
import re
import shlex
import shutil
import signal
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from bench.backends.live.program import LiveProgram
from bench.backends.live.state import LiveState
from bench.cluster.process import describe_output
from bench.core.errors import NodeCrashedError
from bench.core.timeline import ApplicationStarted, ApplicationStopped
from bench.systems.program import ProgramProcess
from bench.systems.protocol import NodePlan, RunningNode
from faults.active import ActiveFaults
from faults.errors import UserError
from faults.kinds.mechanisms import Launch
from faults.links import Address
from faults.nodes import NodeState
from faults.processes import proc, supervisor
from faults.syscalls import seccomp
from faults.syscalls.interceptor import SyscallInterceptor

ADDRESS_FIELD = re.compile(r"\{(\w+)(\.host|\.port)?:(n\d+|all)\}")
"""``{client:n1}``, ``{client.port:n1}``, or ``{client:all}`` for all nodes. Other braces stay, as JSON's must."""
FIELD_LIKE = re.compile(r"\{(\w+)[.:][\w.:]+\}")
"""Text that resembles a field. It is reported as a typo if it begins with a port name, as ``{client:leader}`` does."""


class LiveApplication(LiveProgram):
    """A user's application process, across restarts. Its output goes to its own folder and the merged log.

    `new_interceptor` returns the syscall interceptor for each start. Starts and stops need the lock of `faults`.
    """

    def __init__(
        self,
        name: str,
        launch: Launch,
        cluster: LiveState,
        faults: ActiveFaults[str, NodeState],
        new_interceptor: Callable[[], SyscallInterceptor],
    ) -> None:
        super().__init__(name, cluster, faults)
        self._launch = launch
        self._home = cluster.recording.node_folder(name)
        self._new_interceptor = new_interceptor
        self._lines: list[str] = []
        self._exit_code: int | None = None
        self._failure = ""
        """The error message for an unexpected non-zero exit, until `check` raises it."""
        self._has_stopped_at_exec = False

    def lines(self) -> Sequence[str]:
        if incarnation := self.incarnation:
            incarnation.printed()  # Reads what is waiting in its pipe.
        return self._lines

    @property
    def exit_code(self) -> int | None:
        self.reap()
        return self._exit_code

    def accept_exit(self) -> None:
        self._failure = ""

    def check(self) -> None:
        self.reap()
        failure = self._failure
        self.accept_exit()
        if failure:
            raise NodeCrashedError(failure)

    def describe(self) -> str:
        state = self.state if self.exit_code is None else f"exited with status {self.exit_code}"
        lines = self.lines()
        return f"{state}; last output: {self.hide(lines[-1]) if lines else 'nothing'}"

    def maintain(self) -> None:
        """Apply an active clock jump to new processes, resume those waiting for it, and record any exit."""
        stopped = [pid for pid in self.pids() if proc.state(pid) == proc.STOPPED] if self._has_stopped_at_exec else []
        super().maintain()
        if stopped:
            with self._faults.lock:
                if not self.faults.paused:
                    supervisor.send_signal(stopped, signal.SIGCONT)
        self.reap()

    def enforce_on_process(self, previous: NodeState, state: NodeState) -> None:
        if interceptor := self.interceptor:
            self._stop_at_exec_if_needed(interceptor)
        super().enforce_on_process(previous, state)

    def _stop_at_exec_if_needed(self, interceptor: SyscallInterceptor) -> None:
        """During a clock jump, suspend each process after exec, which undoes the jump, until it is applied again."""
        interceptor.stops_after_exec = bool(self.faults.clock_offset_s) and seccomp.can_stop_after_call()
        self._has_stopped_at_exec |= interceptor.stops_after_exec

    def start(self) -> None:
        self._home.mkdir(parents=True, exist_ok=True)
        self._exit_code = None
        self._timeline.record(ApplicationStarted(self._timeline.clock(), self.name, shlex.join(self._launch.command)))
        interceptor = self._new_interceptor()
        self._stop_at_exec_if_needed(interceptor)
        launch = self._launch
        inherited = {variable: value for variable, value in os.environ.items() if variable not in launch.unset}
        self.incarnation = ProgramProcess(
            launch.command,
            name=self.name,
            home=self._home,
            interceptor=interceptor,
            stream=self._cluster.log,
            # Python buffers its output if that is a pipe, and a test would wait in vain for a line.
            env={**inherited, "PYTHONUNBUFFERED": "1", **launch.env},
            folder=Path(launch.folder),
            on_lines=self._lines.extend,
            shares_memory=False,  # What it leaves in /dev/shm may be its result.
        )

    def reap(self) -> None:
        """If the application has exited by itself, record that. A non-zero status makes the next `check` raise."""
        if self.has_exited:
            with self._faults.lock:
                if self.has_exited:
                    self.kill_or_reap()

    def kill_or_reap(self) -> None:
        """Send SIGKILL to the application, and record whether it was killed or had already exited."""
        if incarnation := self.incarnation:
            has_exited = self.has_exited
            incarnation.process.kill()
            self._record_stop(incarnation, by_itself=has_exited or incarnation.process.exit_code != -signal.SIGKILL)

    def stop_gracefully(self) -> None:
        """Shut down the application and record the stop. Some thread must hold `faults.lock` meanwhile."""
        if incarnation := self.incarnation:
            incarnation.process.stop()
            self._record_stop(incarnation, by_itself=False)

    def _record_stop(self, incarnation: RunningNode, *, by_itself: bool) -> None:
        incarnation.drain_log()
        code = incarnation.process.exit_code
        assert code is not None
        stopped = ApplicationStopped(self._timeline.clock(), self.name, code, by_itself, self.is_finished)
        self._timeline.record(stopped)
        if by_itself and code:
            self._failure = f"{self.name} {stopped.phrase}; {self.hide(describe_output(self._lines))}"
        self._exit_code = code
        self.incarnation = None


def resolve_launch(name: str, launch: Launch, nodes: Mapping[str, NodePlan]) -> Launch:
    """Return `launch` with absolute paths and fields like ``{client:n1}`` filled in. Raises UserError for a bad one."""

    def address(node: str, port: str, part: str | None) -> str:
        plan = nodes.get(node)
        if plan is not None and port == "client" and port not in plan.ports:
            port = next(iter(plan.externals))
        if plan is None or port not in plan.ports:
            known = f"its ports are {', '.join(plan.ports)}" if plan else f"the nodes are {', '.join(nodes)}"
            raise UserError(f"cannot spawn {name}: {node} has no port {port!r}; {known}")
        found: Address = plan.externals.get(port, plan.ports[port])
        return {".host": found.host, ".port": str(found.port), None: str(found)}[part]

    def replacement(field: re.Match[str]) -> str:
        port, part, node = field.groups()
        if node != "all":
            return address(node, port, part)
        having = [other for other, plan in nodes.items() if port in plan.externals]
        return ",".join(address(other, port, part) for other in having or nodes)

    def fill(text: str) -> str:
        filled = ADDRESS_FIELD.sub(replacement, text)
        for field in FIELD_LIKE.finditer(filled):
            if field[1] == "client" or any(field[1] in plan.ports for plan in nodes.values()):
                forms = f"{{{field[1]}:n1}}, {{{field[1]}.port:n1}} or {{{field[1]}:all}}"
                raise UserError(f"cannot spawn {name}: {field[0]} is not an address; write it as {forms}")
        return filled

    folder = Path(launch.folder).absolute()
    if not folder.is_dir():
        raise UserError(f"cannot spawn {name}: there is no folder {folder}")
    env = {variable: fill(value) for variable, value in launch.env.items()}
    program, *arguments = map(fill, launch.command)
    if any("\0" in text for text in (program, *arguments, *env, *env.values())) or any("=" in key for key in env):
        raise UserError(f"cannot spawn {name}: a string contains NUL, or a variable name contains '='; remove it")
    return Launch((_find_program(name, program, folder, env), *arguments), env, str(folder), launch.unset)


def _find_program(name: str, program: str, folder: Path, env: Mapping[str, str]) -> str:
    if executable := shutil.which(folder / program if "/" in program else program, path=env.get("PATH")):
        return str(Path(executable).absolute())
    if (folder / program).is_file():
        problem = f"{program!r} is not executable, or not on the PATH; put its interpreter first"
    elif " " in program:
        problem = f"there is no program {program!r}; give each argument as an item of its own"
    else:
        problem = f"there is no program {program!r}; install it, or give its path"
    raise UserError(f"cannot spawn {name}: {problem}")
