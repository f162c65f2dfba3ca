"""Loads a case from a file. Cases come from other people, so the file cannot choose the code that runs."""

import shlex
from pathlib import Path

from msgspec.structs import replace

from bench import FUZZER, PROGRAM, option_name
from bench.checkers.preconditions import assumed_precondition
from bench.core.case import Case, refuse_long_case
from bench.core.files import MAX_JSON_BYTES, OUT_OF_MEMORY, read_at_most
from bench.core.steps import SetVersion, Steps
from bench.core.verdict import Visibility
from bench.replays import interactive
from bench.replays.failed_test import replay_arguments
from bench.runs import store
from bench.runs.folders import runs_path
from bench.runs.manifest import RunKind
from bench.scenarios.known_bugs import BUGS
from bench.systems.spec import SystemSpec
from bench.workloads import WORKLOADS
from bench.workloads.custom import OWN
from faults.errors import UserError, require_known


def load(file: Path, system: SystemSpec | None = None) -> Case:
    """Load a case to run on `system`, or by default on the built-in system that the file names.

    Raises OSError, and UserError if the case is invalid or would run a path or a command of its own.
    """
    return _trusted(read(file), file, system)


def _trusted(case: Case, file: Path, system: SystemSpec | None) -> Case:
    """Return the case set to run on `system`. Raises UserError if the file names code that the user did not choose."""
    if case.applications:
        problem = f"refusing to start the application {case.applications[0]}: a case is data, and runs no command"
        raise UserError(f"{file}: {problem}; write it as a test, and read that first: {PROGRAM} show RUN --as-test")
    for step in (*case.body.entries, *(case.found.body.entries if case.found else ())):
        if isinstance(step, SetVersion) and not SystemSpec.parse(step.system).is_trusted(system):
            advice = f"if you trust it, add it to {option_name('system')} after a comma"
            raise UserError(f"{file}: refusing the version {step.system!r}: it can run any code; {advice}")
    if system is not None:
        return case.on(str(system))
    named = SystemSpec.parse(case.system)
    if named.is_shipped:
        return case
    if case.system.isalnum() and not named.is_path:  # Probably a misspelling.
        try:
            _ = named.definition
        except UserError as error:
            raise UserError(f"{file}: {error}") from error
    raise UserError(
        f"{file}: refusing the system {case.system!r}: a case may name only a shipped system, a release and options of "
        f"one word, because anything else can run any code; if you trust it, pass it with {option_name('system')}"
    )


def read(file: Path) -> Case:
    """Parse a case file without `load`'s check that it is safe to run. Raises OSError, and UserError if invalid."""
    try:
        content = read_at_most(file, MAX_JSON_BYTES)
        refuse_long_case(content)
        case = Case.from_json(content)
        require_known("workload", case.workload, [*WORKLOADS, OWN])
        if case.seeded_bug is not None:
            require_known("seeded bug", case.seeded_bug, BUGS)
    except MemoryError:
        raise UserError(f"{file}: {OUT_OF_MEMORY}") from None
    except UserError as error:
        raise UserError(f"{file}: {error}") from error
    violation = case.violation
    if violation and violation.precondition is None:
        return replace(case, violation=replace(violation, precondition=assumed_precondition(case, violation)))
    return case


def find(source: str, system: SystemSpec | None) -> tuple[Case, str, Visibility]:
    """Load the case that `source` names: a case file, or the ID of a stored run.

    Returns the case, the name to store its runs under, and whether checks may read traces (a `Visibility`). Raises
    UserError if there is no such case, if it would run untrusted code, or if only the fuzzer can check it.
    """
    if source.endswith(".json") or Path(source).is_file():
        file = Path(source)
    else:
        run = store.find(runs_path(), source)
        file = run.folder / store.CASE
        if not file.exists():
            if run.manifest.kind is RunKind.TEST and run.manifest.command:
                command = shlex.join(replay_arguments(run, run.folder))
                raise UserError(f"cannot replay {run.id}: it comes from a test; in that test's project, run: {command}")
            if run.manifest.kind is not RunKind.UP:
                advice = f"`{PROGRAM} show {run.argument}` prints the command that repeats it"
                raise UserError(f"cannot replay {run.id}: it comes from pytest or doctor; {advice}")
            case = _trusted(interactive.case_of(run), run.folder, system)
            return case, run.manifest.name, run.manifest.visibility
    case = read(file)
    is_in_run = (file.parent / store.HISTORY).exists()
    stored = store.read(file.parent) if is_in_run else None
    manifest = stored.manifest if stored else None
    case = _trusted(stored.located(case) if stored else case, file, system)
    if _needs_invariants(case) or (manifest and manifest.has_invariants):
        advice = f"in a checkout of the repository, run: {FUZZER} {case.seeded_bug if manifest is None else file}"
        raise UserError(f"cannot check this case: it needs the fuzzer's invariants; {advice}")
    if manifest is None:
        return case, file.stem, Visibility.TRACES
    return case, manifest.name, manifest.visibility


def live_run_of(source: str) -> store.StoredRun | None:
    """Return the stored run that `source` (an ID, or a file in the run) names. None if unfinished or simulated."""
    folder = Path(source).parent if Path(source).is_file() else store.find(runs_path(), source).folder
    run = store.read(folder) if (folder / store.VERDICT).exists() else None
    return run if run and run.manifest.backend == "live" else None


def default_backend(case: Case, *, keep: bool) -> str:
    """Return "live" if the case or --keep needs real processes, and otherwise the faster "simulated"."""
    needs_processes = keep or case.violation or isinstance(case.body, Steps)
    return "live" if needs_processes or SystemSpec.parse(case.system).why_not_simulated else "simulated"


def _needs_invariants(case: Case) -> bool:
    """Return whether the case is for a deliberately seeded bug that only the node fuzzer detects, not `replay`."""
    bug = BUGS.get(case.seeded_bug or "")
    return bug is not None and bug.needs_invariants and case == read(bug.case_file)
