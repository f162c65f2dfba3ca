"""Runs cases on a Dask worker without a shared file system: the system config and the run's files are copied."""

import multiprocessing
import pickle
import platform
import tempfile
import uuid
from concurrent.futures import wait
from dataclasses import dataclass, replace
from pathlib import Path

from bench.backends.live.capabilities import unsupported_here
from bench.core.case import Case
from bench.runs import store
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.pool import POLL_S
from bench.systems.bundle import Bundle
from bench.systems.spec import SystemSpec
from faults.errors import UserError


@dataclass(frozen=True)
class RemoteRunner:
    """A callable that runs one case on a Dask worker. Pass its result to `receive`, which stores the run's files."""

    runner: CaseRunner
    bundle: Bundle
    without: frozenset[str]
    """The capabilities that the search does not use. The worker must have all others."""
    topic: str
    rounds: bytes = b""
    """The content of the user's file of rounds."""

    def __call__(self, case: Case) -> CaseResult:
        from distributed import get_worker

        multiprocessing.current_process().daemon = False  # A daemon, such as Dask's worker, may not have children.
        # Dask removes the worker's folder even if the worker is killed during a case.
        with tempfile.TemporaryDirectory(dir=get_worker().local_directory) as scratch:
            runner = replace(self.runner, runs=Path(scratch, "runs"), jobs=1)
            if self.rounds:
                file = Path(scratch, "rounds.py")
                file.write_bytes(self.rounds)
                runner = replace(runner, round_file=file)
            system = self.bundle.unpack(Path(scratch, "system"))
            result = self._run_once(runner, case, system)
            folder = result.finished_run.folder
            run = replace(result.finished_run, folder=self.runner.runs / folder.relative_to(runner.runs))
            files = store.pack(folder, case.system, self.runner.round_file) if folder.exists() else {}
            return replace(result, case=result.case.on(case.system), run=run, files=files)

    def _run_once(self, runner: CaseRunner, case: Case, system: SystemSpec) -> CaseResult:
        """Run the case in a child process, and pass its events on to the search."""
        from distributed import get_worker

        assert runner.search is not None
        attempt = uuid.uuid4().hex  # Not the search's choice, because Dask repeats a lost worker's task by itself.
        with runner.workers() as workers:
            runner = replace(runner, search=replace(runner.search, events=workers.events, position=0))
            future = workers.executor.submit(_run, runner, case, system, self.without)
            sent = 0
            while True:
                has_ended = bool(wait([future], POLL_S).done)
                for event in workers.events[sent:]:
                    get_worker().log_event(self.topic, pickle.dumps(event._replace(attempt=attempt)))
                    sent += 1
                if has_ended:
                    return replace(future.result(), attempt=attempt)


def _run(runner: CaseRunner, case: Case, system: SystemSpec, without: frozenset[str]) -> CaseResult:
    try:
        for version in system.versions:
            version.definition.fetch(lambda _: None)
        if missing := unsupported_here(system) - without:
            raise UserError(f"it lacks {', '.join(sorted(missing))}; run `doctor` there")
    except UserError as error:
        raise UserError(f"the worker on {platform.node()} cannot run the cases: {error}") from None
    return runner.run(case.on(str(system)))


def receive(result: CaseResult) -> CaseResult:
    """Write a remote result's `files` to its run's folder here, and return it without them. Raises OSError."""
    if result.run is not None:
        store.unpack(result.run.folder, result.files)
    return replace(result, files={})
