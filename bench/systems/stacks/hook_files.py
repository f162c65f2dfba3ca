"""Stack dumps from a hook that a Python or Node.js node loads at startup. On request, the hook writes a JSON file."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec
import psutil

from bench.systems.stacks.threads import TIMEOUT_S, NoStacksError, Thread
from faults import stalls

HOOKS = Path(__file__).with_name("hooks")
VARIABLE = "BENCH_STACKS"
SWITCH = "BENCH_STACK_HOOKS"
"""The variable that requests the hooks. They are off by default, because they change a program's timing."""
NOTE = f"stack hooks are on, which slows any Node.js node down; {SWITCH}=0 turns them off"


def hooks_requested() -> bool:
    return os.environ.get(SWITCH, "") not in ("", "0")


def why_no_hook() -> str:
    """Explain why the hook that dumps async stacks is not loaded, and how to enable it."""
    if hooks_requested():
        return "the stack hook is not loaded; pass all of the node's environment variables on to the program"
    return f"async stacks need a hook; run again with {SWITCH}=1"


def with_hooks(env: Mapping[str, str], folder: Path) -> dict[str, str]:
    """Return a copy of `env` that makes Python and Node.js load the stack hooks, which then write to `folder`."""
    python_path = os.pathsep.join(filter(None, [str(HOOKS), env.get("PYTHONPATH")]))
    node_options = f'--require "{HOOKS / "promises.cjs"}" {env.get("NODE_OPTIONS", "")}'.rstrip()
    return {**env, VARIABLE: str(folder), "PYTHONPATH": python_path, "NODE_OPTIONS": node_options}


def request_dump(pid: int, request: Callable[[Path], None]) -> list[Thread]:
    """Return the stacks from the dump hook inside process `pid`.

    `request` gets the hook's output folder, and must trigger the dump. Raises NoStacksError without a response.
    """
    folder = psutil.Process(pid).environ().get(VARIABLE)
    if folder is None:
        raise NoStacksError(why_no_hook())
    response = Path(folder, f"{pid}.json")
    response.parent.mkdir(exist_ok=True)
    response.unlink(missing_ok=True)
    request(response.parent)
    if not stalls.poll(response.exists, TIMEOUT_S / 2):
        raise NoStacksError("the stack hook did not respond: it has failed, or the main thread is in native code")
    threads = msgspec.json.decode(response.read_bytes(), type=list[Thread])
    response.unlink()
    return threads


def nodejs_threads(pid: int) -> list[Thread]:
    """Return the main thread, and the creation site of each pending promise. Raises NoStacksError without the hook."""
    return request_dump(pid, lambda folder: (folder / f"{pid}.request").touch())
