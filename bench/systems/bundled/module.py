"""Node processes that run a Python module, and the collection of their logs.

The module runs as ``python -m MODULE`` would, but in a child of the forkserver, which saves 0.25 s of imports. It logs
to its own file and, through a queue, to the cluster log.

Each incarnation gets its own queue: a node killed while it holds a shared queue's lock would block all logging.
"""

import logging
import logging.handlers
import os
import runpy
import sys
import threading
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from bench.systems.log_format import RunFormatter
from faults.processes import syscall_probe
from faults.processes.managed import SPAWN_LOCK, ManagedProcess, launch, redirect_output
from faults.processes.private_api import replace, written_for
from faults.processes.private_multiprocessing import CONTEXT
from faults.unpatched import private_import

if TYPE_CHECKING:  # The forkserver imports this module, and must start fast.
    from bench.systems.protocol import NodePlan

MODULE = "node.__main__"
DRAIN_TIMEOUT_S = 2.0

LIBRARY = "multiprocessing-logging 0.4.0"
multiprocessing_logging = private_import("multiprocessing_logging")
# By default the library's queues work only with the fork start method.
replace(multiprocessing_logging, "multiprocessing", CONTEXT, version=LIBRARY)


class _NodeLogForwarder(logging.Handler):
    def __init__(self, target: logging.Handler, node: str) -> None:
        super().__init__()
        self._target = target
        self._node = node

    def emit(self, record: logging.LogRecord) -> None:
        record.node = self._node
        self._target.handle(record)


class _DrainingQueueHandler(logging.handlers.QueueHandler):
    """A handler that `logging.shutdown` drains. A node that aborts would otherwise lose the line that says why."""

    queue: Any

    def close(self) -> None:
        logging.getLogger().removeHandler(self)
        self.queue.close()
        self.queue.join_thread()
        super().close()


class NodeProcess:
    """A `bench.systems.protocol.RunningNode` that runs the bundled node, which logs to the node's folder."""

    def __init__(self, node: "NodePlan", env: Mapping[str, str], stream: logging.Handler) -> None:
        name = node.name
        interceptor = None if syscall_probe.why_unavailable() else node.interceptor({})
        self._output = node.folder / "stdout.log"
        self._output_offset = self._output.stat().st_size if self._output.exists() else 0
        """The size in bytes of earlier incarnations' output."""
        with SPAWN_LOCK:
            self._handler: Any = multiprocessing_logging.MultiProcessingHandler(
                f"log-of-{name}", _NodeLogForwarder(stream, name)
            )
            arguments = (MODULE, dict(env), self._output, node.zero_s, self._handler.queue)
            self.process: ManagedProcess = launch(
                run_module, arguments, name=name, interceptor=interceptor, shares_memory=False
            )
            close_write_end(self._handler.queue)

    def printed(self) -> str:
        if not self._output.exists():
            return ""
        return self._output.read_bytes()[self._output_offset :].decode(errors="replace")

    def drain_log(self) -> None:
        drain_log(self._handler, DRAIN_TIMEOUT_S)
        self._handler.close()


def close_write_end(queue: Any) -> None:
    """Close this process's write end, so that the queue reaches EOF when the node exits."""
    with written_for("the multiprocessing.Queue of Python 3.11 to 3.14"):
        writer = queue._writer
    writer.close()


def drain_log(handler: Any, timeout_s: float) -> bool:
    """Wait until the handler has drained its queue, and close the queue. Return False on timeout."""
    with written_for(LIBRARY):
        receiver = handler._receive_thread
        reader = handler.queue._reader
    receiver.join(timeout_s)
    if receiver.is_alive():
        return False
    reader.close()
    return True


def run_module(module: str, env: dict[str, str], output: Path, zero_s: float, queue: Any) -> None:
    """Run ``python -m module`` in this process with only `env`. It logs to `queue`, and to node.log beside `output`."""
    redirect_output(output)
    os.environ.clear()
    os.environ.update(env)
    file = logging.FileHandler(output.with_name("node.log"))
    file.setFormatter(RunFormatter(zero_s))
    logging.getLogger().handlers[:] = [file, _DrainingQueueHandler(queue)]
    threading.excepthook = _log_dead_thread
    # The module is preloaded on purpose, for a fast start.
    warnings.filterwarnings("ignore", ".* found in sys.modules after import of package", RuntimeWarning)
    sys.argv[:] = [module]
    runpy.run_module(module, run_name="__main__", alter_sys=True)


def _log_dead_thread(death: threading.ExceptHookArgs) -> None:
    """Print the traceback as usual, and also log it, because the bench searches only the log for crashes."""
    threading.__excepthook__(death)
    if death.exc_type is not SystemExit:
        name = threading.current_thread().name
        logging.getLogger("threading").critical("Exception in thread %s:", name, exc_info=death.exc_value)
