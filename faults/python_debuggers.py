"""Python debuggers in this process: pdb and its subclasses, and pydevd, which is behind debugpy and PyCharm.

Each has one method in which a stopped thread stays, and evaluates the user's expressions. A call of that method is a
hold (`faults.freezes`). A trace function is no evidence: coverage has one too, as has a debugger that stops nothing.
"""

import contextlib
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from functools import wraps
from importlib import import_module
from pathlib import Path
from types import FrameType
from typing import Any

from faults import freezes, locks
from faults.unpatched import PRIVATE_PREFIX, reference_counted

HELD = "the test"
PROMPTS = (("pdb", "Pdb", "interaction"), ("pydevd", "PyDB", "do_wait_suspend"))
"""The module, class and method of each debugger's prompt."""
THREAD_STARTERS = ("threading", "concurrent", "_pydev", "pydevd")
"""The beginnings of the names of the modules whose frames precede a thread's own code."""
SERVERS = ("waitress", "multiprocessing_logging", PRIVATE_PREFIX)
"""The libraries that run threads for the bench."""
OWN_FOLDERS = tuple(f"{Path(__file__).parents[1] / package}/" for package in ("bench", "faults"))

_originals: dict[tuple[type, str], Callable[..., Any]] = {}
_lock = locks.Lock()


@reference_counted
def watched() -> Iterator[None]:
    """During the block, turn each stop in a debugger into a hold. Call `maintain` periodically meanwhile."""
    import_module("pdb")  # `breakpoint` would import it, and stop before the next `maintain`.
    _wrap_prompts()
    yield
    with _lock:
        while _originals:
            (owner, name), original = _originals.popitem()
            setattr(owner, name, original)


def has_pydevd() -> bool:
    return "pydevd" in sys.modules


def maintain() -> None:
    """Notice a pydevd that has attached since, and keep it from suspending the bench's threads along with the test."""
    if has_pydevd():
        _wrap_prompts()
        _spare_own_threads()


def _wrap_prompts() -> None:
    with _lock:
        for module, class_name, name in PROMPTS:
            owner = getattr(sys.modules.get(module), class_name, None)
            if owner and hasattr(owner, name) and (owner, name) not in _originals:
                _originals[owner, name] = getattr(owner, name)
                setattr(owner, name, _as_hold(_originals[owner, name]))


def _as_hold(prompt: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(prompt)
    def held_prompt(*args: Any, **kwargs: Any) -> Any:
        hold = freezes.Hold(HELD)
        with freezes.user_request():
            freezes.CLOCK.begin(hold)
            try:
                return prompt(*args, **kwargs)
            finally:
                freezes.CLOCK.end(hold)

    return held_prompt


def _spare_own_threads() -> None:
    """Mark the bench's threads, without which no node can connect or write. Breakpoints in them still work.

    A mark from before a thread's start would disable those too, such as one in the user's client file.
    """
    frames = sys._current_frames()  # noqa: SLF001
    for thread in threading.enumerate():
        frame = frames.get(thread.ident or 0)
        is_new = thread is not threading.main_thread() and not hasattr(thread, "pydev_do_not_trace")
        if is_new and frame and _is_own_thread(frame):
            hide_from_debugger(thread)


def hide_from_debugger(thread: threading.Thread) -> None:
    """Keep the thread running while pydevd suspends all others at a breakpoint."""
    thread.pydev_do_not_trace = True  # type: ignore[attr-defined]


def _is_own_thread(innermost: FrameType) -> bool:
    for frame, _ in reversed(list(traceback.walk_stack(innermost))):
        module = frame.f_globals.get("__name__", "")
        if not module.startswith(THREAD_STARTERS):
            return module.startswith(SERVERS) or frame.f_code.co_filename.startswith(OWN_FOLDERS)
    return False


def children_detached() -> contextlib.AbstractContextManager[object]:
    """During the block, keep pydevd from attaching to the Python processes that this thread starts."""
    skip_patch = getattr(sys.modules.get("pydevd"), "skip_subprocess_arg_patch", contextlib.nullcontext)
    return skip_patch()
