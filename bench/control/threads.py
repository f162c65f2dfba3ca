"""The threads of the control API under a debugger."""

import threading


def hide_from_debugger(thread: threading.Thread) -> None:
    """Keep the thread running while debugpy or PyCharm suspends all others at a breakpoint."""
    thread.pydev_do_not_trace = True  # type: ignore[attr-defined]
