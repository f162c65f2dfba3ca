"""The dashboard's checks of a running cluster.

They read the whole run, and Python keeps much of the memory that this takes. So a subprocess checks all but
a small run: ``python -m bench.control.dashboard.violations FOLDER SYSTEM``.
"""

import os
import sys
from pathlib import Path

import msgspec

from bench import PROGRAM
from bench.core.verdict import CheckResult, Verdict, first_violation
from bench.runs import store
from bench.runs.checking import LIMIT_S, recheck
from bench.systems.spec import SystemSpec
from bench.workloads import default_workload
from faults.processes.managed import run_program

MAX_IN_PROCESS_BYTES = 1 << 20
"""Evidence up to this size is checked in-process, which is quicker than starting a subprocess."""
MAX_BYTES = 64 << 20
"""The maximum size of the evidence that the dashboard checks. The checks take several times as much memory."""


class RunningChecks:
    """A checker that the dashboard calls repeatedly on the unfinished run in `folder`. Not thread-safe."""

    def __init__(self, folder: Path, system: str) -> None:
        self._folder = folder
        self._system = system
        self._violation: CheckResult | None = None

    def violation(self) -> CheckResult | None:
        """Return the worst violation or ERROR so far, or None.

        If the run is too large or the checks crash, returns the violation found earlier, or else an UNKNOWN result.
        """
        size = store.read(self._folder).evidence_bytes
        if size > MAX_BYTES:
            return self._violation or self._not_checked("the run has become too long")
        if size <= MAX_IN_PROCESS_BYTES:
            self._violation = _first_failure(self._folder, self._system)
            return self._violation
        try:
            self._violation = self._check_in_new_process()
        except OSError as error:
            return self._violation or self._not_checked(str(error))
        return self._violation

    def _check_in_new_process(self) -> CheckResult | None:
        flags = ["-P"] if sys.flags.safe_path else []  # A checkout in the working folder would hide an installation.
        argv = [sys.executable, *flags, "-m", __name__, str(self._folder), self._system]
        done = run_program(argv, env=os.environ, folder=Path.cwd(), timeout_s=LIMIT_S)
        if done.returncode:
            last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise ChildProcessError(f"the checks exited with status {done.returncode} ({last_line or 'no output'})")
        result: CheckResult | None = msgspec.json.decode(done.stdout.splitlines()[-1], type=CheckResult | None)
        return result

    def _not_checked(self, why: str) -> CheckResult:
        command = f"{PROGRAM} check {self._folder.name}"
        return CheckResult("page", Verdict.UNKNOWN, f"this page cannot check the run: {why}; use: {command}")


def _first_failure(folder: Path, system: str) -> CheckResult | None:
    workload = default_workload(SystemSpec.parse(system).definition)
    results = recheck(store.read(folder), workload.checks)
    # With --keep, the test's outcome is an ERROR only because its run has not ended yet.
    errors = (result for result in results.offline if result.verdict is Verdict.ERROR)
    return first_violation(results.all) or next(errors, None)


if __name__ == "__main__":
    violation = _first_failure(Path(sys.argv[1]), sys.argv[2])
    sys.stdout.buffer.write(b"\n" + msgspec.json.encode(violation))  # A client file may have printed something.
