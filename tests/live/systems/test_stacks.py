"""The bench finds where a program of any runtime is stuck, and the program keeps running."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest

from bench.backends.live.waiting import wait_until
from bench.cluster.cluster import Cluster
from bench.core.timeline import Stack, StacksDumped
from bench.systems.stacks.runtimes import attach_commands, dump_of
from bench.systems.stacks.threads import NoStacksError, counted_stacks
from faults.processes import tracing
from faults.processes.managed import ManagedProcess, launch_program
from tests.live.clusters import TOYS
from tests.live.disks.store import run_store
from tests.marks import require_program

STUCK = TOYS / "stuck"
PR_SET_NO_NEW_PRIVS = 38
Start = Callable[..., ManagedProcess]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """A function that starts a program below a shell, like a node, and waits until it prints `sign`."""

    def start_program(*argv: object, sign: str = "ready") -> ManagedProcess:
        require_program(str(argv[0]))
        output = tmp_path / "output"
        output.touch()
        env = dict(os.environ)
        process = launch_program(
            ["/bin/sh", "-c", '"$@"; exit', "sh", *map(str, argv)], env=env, output=output, name="stuck"
        )
        exits.callback(process.kill)
        wait_until(
            lambda: sign in output.read_text() and len(process.pids()) > 1, "it has started", describe=output.read_text
        )
        return process

    with ExitStack() as exits:
        yield start_program


def assert_stuck_at(process: ManagedProcess, expected: Sequence[tuple[int, str]]) -> None:
    """Assert, for each count and text, that this many threads have the text in their innermost own frame."""
    stacks: list[Stack] = []

    def has_all() -> bool:
        stacks[:] = counted_stacks(dump_of(process.pids()).threads)
        return all(
            any(stack.count == count and text in stack.frames[0] for stack in stacks) for count, text in expected
        )

    wait_until(has_all, f"the stacks have {expected}", describe=lambda: str(stacks))
    assert process.alive
    assert psutil.Process(process.pids()[-1]).status() != psutil.STATUS_STOPPED


def test_python_shows_its_threads(start: Start) -> None:
    process = start(sys.executable, STUCK / "stuck.py")
    assert_stuck_at(process, [(3, "wait_for_lock (stuck.py:9)")])


def test_an_outage_is_dumped_once_however_many_checks_find_it(tmp_path: Path) -> None:
    found: list[list[StacksDumped]] = []

    def scenario(cluster: Cluster) -> None:
        backend = cluster.backend
        with ThreadPoolExecutor() as threads:
            found.extend(threads.map(backend.stacks.of_outage, [backend.now_s] * 2))
        found.append(backend.stacks.of_outage(backend.now_s))

    run_store(tmp_path, scenario, "{data}")

    (first,), (concurrent,), (of_next_outage,) = found
    assert first == concurrent != of_next_outage


def test_nodejs_has_a_debugger_but_no_stacks(start: Start) -> None:
    process = start("node", "-e", "console.log('ready'); setInterval(() => {}, 1000)")
    with pytest.raises(NoStacksError, match="add an action `stacks`"):
        dump_of(process.pids())
    assert attach_commands(process.pids()) == [f"node inspect -p {process.pids()[-1]}"]


def test_a_released_go_program_shows_its_goroutines(start: Start, toxiproxy: Path) -> None:
    process = start(toxiproxy, "-port", "0", sign="Starting")
    assert_stuck_at(process, [(1, "(*ApiServer).Listen (api.go:")])
    assert attach_commands(process.pids()) == [f"dlv attach {process.pids()[-1]}"]


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("options", [(), ("-trimpath", "-buildmode=pie", "-ldflags=-s -w")])
def test_go_shows_inlined_and_running_functions(options: Sequence[str], start: Start, tmp_path: Path) -> None:
    require_program("go")
    subprocess.run(["go", "build", *options, "-o", tmp_path / "stuck", "stuck.go"], cwd=STUCK, check=True)
    process = start(tmp_path / "stuck")
    assert_stuck_at(process, [(3, "main.waitForLock (stuck.go:13)"), (1, "main.spin (stuck.go:")])
    dumps = [dump_of(process.pids()).threads for _ in range(20)]
    whole = [thread for dump in dumps for thread in dump if "main.tick" in (frame.function for frame in thread.frames)]
    assert len(whole) >= 18, "a goroutine that woke up during the dump lost its frames"  # It may be in the scheduler.


@pytest.mark.long
def test_the_jvm_shows_its_threads_again_and_again(start: Start) -> None:
    require_program("javac")
    process = start("java", STUCK / "Stuck.java")
    for _ in range(2):
        assert_stuck_at(process, [(3, "Stuck.waitForLock (Stuck.java:3)")])


def test_a_native_program_without_gdb_says_what_to_add(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    process = start("perl", "-e", "$| = 1; print 'ready'; sleep")
    monkeypatch.setenv("PATH", "")
    with pytest.raises(NoStacksError, match="needs gdb; install it; you can also add an action `stacks`"):
        dump_of(process.pids())


@pytest.mark.long
def test_gdb_shows_a_native_program(start: Start) -> None:
    require_program("gdb")
    assert_stuck_at(start("perl", "-e", "$| = 1; print 'ready'; sleep"), [(1, "Perl_pp_sleep")])


def test_a_process_that_cannot_be_read_is_named(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    native = start("perl", "-e", "$| = 1; print 'native'; sleep", sign="native")
    readable = start(sys.executable, STUCK / "stuck.py")
    monkeypatch.setenv("PATH", "")

    threads, (problem,) = dump_of([*native.pids(), *readable.pids()])

    assert threads
    assert problem == f"perl (process {native.pids()[-1]}) could not be read: a native program needs gdb; install it"


@pytest.mark.long
@pytest.mark.parametrize("ending", ["shell kill -KILL $PPID", "shell kill -STOP {pid}; kill -KILL $PPID"])
def test_a_program_survives_the_death_of_gdb(
    ending: str, start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_program("gdb")
    go_on = tmp_path / "go-on"
    waits = f"$| = 1; print 'ready'; select(undef, undef, undef, 0.01) until -e '{go_on}'"
    process = start("perl", "-e", f"{waits}; require POSIX; print 'loaded a library'; sleep")
    commands = ["set breakpoint always-inserted on", "break dlopen", ending.format(pid=process.pids()[-1])]
    options = shlex.join(f"--eval-command={command}" for command in commands)
    dying_gdb = tmp_path / "gdb"
    dying_gdb.write_text(f'#!/bin/sh\nexec {shutil.which("gdb")} "$@" {options}\n')
    dying_gdb.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")

    with pytest.raises(NoStacksError, match="gdb failed"):
        dump_of(process.pids())

    go_on.touch()
    wait_until(lambda: "loaded a library" in (tmp_path / "output").read_text(), "the program continues")


@pytest.mark.skipif(os.uname().machine != "x86_64", reason="this uses the registers of x86-64")
def test_a_descendant_makes_a_call_for_the_bench_and_goes_on(start: Start) -> None:
    process = start(sys.executable, STUCK / "stuck.py")
    pid = process.pids()[-1]
    tracing.call_prctl(pid, PR_SET_NO_NEW_PRIVS, 1)
    assert "NoNewPrivs:\t1" in Path(f"/proc/{pid}/status").read_text()
    assert_stuck_at(process, [(3, "wait_for_lock")])
