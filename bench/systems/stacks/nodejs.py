"""The running code and the pending promises of a Node.js program, from `hooks/promises.cjs`."""

from bench.systems.stacks.hook_files import ask_hook
from bench.systems.stacks.threads import Thread


def code_and_promises(pid: int) -> list[Thread]:
    """Return the main thread, and the creation site of each pending promise. Raises NoStacksError without the hook."""
    return ask_hook(pid, lambda folder: (folder / f"{pid}.request").touch())
