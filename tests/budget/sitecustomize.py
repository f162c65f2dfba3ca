"""The counters of `tests.budget`. Every Python that a test starts loads this file, so it imports little."""

import os
import sys
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType

CLUSTERS = "live clusters"
INTERPRETERS = "new interpreters"
"""Interpreters that import the bench or pytest. Their forkserver does not count again."""
LOG_VARIABLE = "BENCH_TESTS_STARTS"
TEST_VARIABLE = "PYTEST_CURRENT_TEST"
"""Pytest sets it during a test. The workers start without it, so their number does not change the counts."""
FOLDER = os.path.dirname(__file__)
BACKEND = "bench.backends.live.backend"


def record(kind: str) -> None:
    log = os.environ.get(LOG_VARIABLE)
    file, _, _ = os.environ.get(TEST_VARIABLE, "").partition("::")
    if log and file:
        with open(log, "a") as stream:
            stream.write(f"{kind}\t{file}\n")


def count_clusters(module: ModuleType) -> None:
    opened = module.LiveBackend.opened

    def counted(backend: object) -> object:
        record(CLUSTERS)
        return opened(backend)

    module.LiveBackend.opened = counted


class BackendLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        count_clusters(module)


class ImportWatcher:
    def __init__(self, is_new_interpreter: bool) -> None:
        self._is_uncounted = is_new_interpreter

    def find_spec(self, name: str, path: object, target: object = None) -> "ModuleSpec | None":
        if self._is_uncounted and name in ("bench", "pytest"):
            self._is_uncounted = False
            record(INTERPRETERS)
        if name != BACKEND:
            return None
        spec = PathFinder.find_spec(name, sys.modules["bench.backends.live"].__path__)
        if spec and spec.origin:
            spec.loader = BackendLoader(name, spec.origin)
        return spec


def install(*, is_new_interpreter: bool) -> None:
    sys.meta_path.insert(0, ImportWatcher(is_new_interpreter))
    if BACKEND in sys.modules:
        count_clusters(sys.modules[BACKEND])


if __name__ == "sitecustomize":
    command = " ".join(getattr(sys, "orig_argv", ()))  # A system's own Python may be older than 3.10.
    install(is_new_interpreter="multiprocessing.forkserver" not in command and "tests.warm_interpreter" not in command)
    sys.path[:] = [entry for entry in sys.path if entry != FOLDER]
    if PathFinder.find_spec(__name__):  # This file hides another one.
        del sys.modules[__name__]
        __import__(__name__)
