"""The requests to the code in `hooks/`. It responds with a file of JSON in the folder that `VARIABLE` names."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec
import psutil

from bench.systems.stacks.threads import TIMEOUT_S, Frame, NoStacksError, Thread
from faults.unpatched import time

HOOKS = Path(__file__).with_name("hooks")
VARIABLE = "BENCH_STACKS"
POLL_S = 0.01


def with_hooks(env: Mapping[str, str], folder: Path) -> dict[str, str]:
    """Return the environment in which Python and Node.js load the hooks, which then write to `folder`."""
    python_path = os.pathsep.join(filter(None, [str(HOOKS), env.get("PYTHONPATH")]))
    node_options = f'--require "{HOOKS / "promises.cjs"}" {env.get("NODE_OPTIONS", "")}'.rstrip()
    return {**env, VARIABLE: str(folder), "PYTHONPATH": python_path, "NODE_OPTIONS": node_options}


def ask_hook(pid: int, request: Callable[[Path], None]) -> list[Thread]:
    """Call `request` with the hook's folder, and return its response. Raises NoStacksError."""
    folder = psutil.Process(pid).environ().get(VARIABLE)
    if folder is None:
        raise NoStacksError(f"the process lacks the variable {VARIABLE}; start it with the node's whole environment")
    response = Path(folder, f"{pid}.json")
    response.parent.mkdir(exist_ok=True)
    response.unlink(missing_ok=True)
    request(response.parent)
    deadline_s = time.monotonic() + TIMEOUT_S / 2
    while not response.exists():
        if time.monotonic() > deadline_s:
            raise NoStacksError("its main thread did not respond, so it is blocked outside the interpreter")
        time.sleep(POLL_S)
    threads = msgspec.json.decode(response.read_bytes(), type=list[tuple[str, list[Frame]]])
    response.unlink()
    return [Thread(name, frames) for name, frames in threads]
