"""The export of a run: a copy without secrets, to send to a system's maintainers. It executes none of the user's code.

    run -> `cleaned_run` -> a run in a temporary folder -> report.html, ISSUE.md, replay.sh -> the export

Everything is rendered from the cleaned copy, so no text is shortened, escaped or encoded before it is cleaned.
`redaction` chooses the placeholders, `sources` copies the system config and the rounds, and `issue` writes ISSUE.md.
"""

import contextlib
import os
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from bench import PROGRAM
from bench.core import secrets
from bench.core.case import Case
from bench.core.evidence import LogLine
from bench.core.verdict import first_violation
from bench.report import page, terminal
from bench.report.export.cleaned_run import OWN, SYSTEM, RunData, own_builds
from bench.report.export.issue import describe_replacements, issue
from bench.report.export.redaction import Redactor, map_texts
from bench.report.export.sources import Source, copy_mode, read_sources
from bench.report.log_excerpts import node_excerpt
from bench.report.run_view import view_of
from bench.runs import case_file, store
from bench.runs.manifest import RunKind
from bench.runs.store import StoredRun
from bench.systems.config import reading, schema
from bench.systems.config.secrets import secrets_of
from faults.errors import UserError

ISSUE = "ISSUE.md"
SCRIPT = "replay.sh"
SCRIPT_TEXT = """\
bench="python -P -m raft_bench"
if [ -d raft_bench ]; then export PATH="$PWD/.venv/bin:$PATH" PYTHONPATH="$PWD"  # Run from a clone.
elif command -v raft-bench >/dev/null; then bench=raft-bench; fi
export BENCH_RUNS="${{BENCH_RUNS:-$PWD/runs}}"  # A new run is not cleaned, so it stays out of this folder.
cd "$(dirname "$0")" && exec $bench {arguments} "$@"
"""


def export(run: StoredRun, folder: Path, *, with_logs: bool = False) -> list[str]:
    """Write the export of the run into `folder`, and return display lines on its files and its replacements.

    Without `with_logs`, it has only the log lines that ISSUE.md quotes. Raises OSError, and UserError if the folder is
    not empty, or if the run cannot be read or is an export itself.
    """
    if run.manifest.is_export:
        raise UserError(f"cannot export {run.folder}: it is an export already; send that folder")
    if folder.exists() and any(folder.iterdir()):
        raise UserError(f"cannot export to {folder}: it is not empty; name a new folder")
    run, case = _smallest(run)
    data = RunData.read(run, case)
    system = run.manifest.system.absolute()
    why_no_replay = _why_no_replay(run, case)
    config = _config_of(run, is_needed=not why_no_replay)
    sources = [] if why_no_replay else list(_sources_of(run))
    private = [source for source in sources if system.is_path or not source.name.is_relative_to(SYSTEM)]
    given = secrets.of_variables(os.environ).union(secrets_of(system, config), *map(Source.secrets, private))
    if why_no_replay and config and system.is_path:  # These files stay out, but a node may have logged their secrets.
        with contextlib.suppress(OSError):
            given.update(*map(Source.secrets, _system_sources(run)))
    builds = own_builds(system)
    redactor = data.redactor(run, given, builds)

    data = data.cleaned(redactor)
    quoted = _quoted_lines(data)
    if not with_logs:
        data = data.with_log_lines(line for lines in quoted.values() for line in lines)
    copies = [source.cleaned(redactor) if source in private else source for source in sources]
    if config and system.is_path:
        config = map_texts(config, lambda text, _: redactor.clean_source(text))

    with tempfile.TemporaryDirectory() as scratch:
        data.write(Path(scratch), run)
        with contextlib.chdir(scratch):  # The commands in the report are then relative to the export.
            view = view_of(store.read(Path()))
            texts = {store.REPORT: page.page(view)}
            arguments = "" if why_no_replay else terminal.repeat_command(view.run).removeprefix(PROGRAM).strip()
            if arguments:
                texts[SCRIPT] = SCRIPT_TEXT.format(arguments=arguments)
            files = {file: file.read_bytes() for file in sorted(Path().rglob("*")) if file.is_file()}
            kept = [source for source in copies if not source.why_left_out]
            replaced = _replacements(redactor, [*files.values(), *(source.content for source in kept)])
            texts[ISSUE] = issue(
                view,
                quoted,
                config if arguments else None,
                next((source.content for source in kept if source.name.is_relative_to(OWN)), b""),
                arguments=arguments,
                builds=list(builds.values()),
                left_out=[source for source in copies if source.why_left_out],
                replaced=replaced,
                with_logs=with_logs,
            )
    files |= {Path(name): text.encode() for name, text in texts.items()}
    mode = copy_mode(run.folder / store.HISTORY, run.folder) & 0o666
    for name, content in files.items():
        _create(folder / name, content, mode)
    for source in kept:
        _create(folder / source.name, source.content, source.mode)

    lines = [", ".join(dict.fromkeys(name.parts[0] for name in files))]
    lines += map(_describe_copy, sources, copies)
    lines += [f"replaced by {line}" for line in replaced]
    return [*lines, f"no {SCRIPT}, because {why_no_replay}"] if why_no_replay else lines


def _smallest(run: StoredRun) -> tuple[StoredRun, Case | None]:
    """Return the run and case to export: the shrunk case if there is one, preferably with a run in which it failed."""
    if not (run.folder / store.SMALLEST).exists():
        return run, run.case()
    smallest = case_file.read(run.folder / store.SMALLEST)
    for other in (run, *store.runs_in(run.folder.resolve().parent.parent).runs):
        case = other.case() if other.manifest.verdict is run.manifest.verdict else None
        if case and case.repeated(1).with_violation(None) == smallest.repeated(1).with_violation(None):
            return other, smallest
    return run, smallest


def _why_no_replay(run: StoredRun, case: Case | None) -> str:
    """Return why a script cannot repeat the run and what to send instead, or "" if it can."""
    manifest = run.manifest
    results = run.results()
    if manifest.kind is RunKind.UP and manifest.verdict is None:
        return "the run has not been checked; after `down` and `check`, export it to a new folder"
    if results is None or first_violation(results.all) is None:
        return "the run has no violation"
    if case and case.applications:
        as_test = f"{PROGRAM} show {run.id} --as-test"
        return f"a replay cannot start the application {case.applications[0]}; add the test from: {as_test}"
    if manifest.kind is RunKind.TEST and manifest.command:
        return "the test is not in the folder; in a project that has it, run: pytest --cluster-replay=FOLDER"
    is_built_in_or_file = not manifest.file or (manifest.file.endswith(".py") and "/" in manifest.file)
    if case is None or manifest.kind in (RunKind.TEST, RunKind.CHECKUP) or manifest.command or not is_built_in_or_file:
        return "only a case can be replayed; add your test or your command to the folder"
    return ""


def _config_of(run: StoredRun, *, is_needed: bool) -> schema.SystemConfig | None:
    """Return the run's system config. Unless a replay needs it, it may be gone: the run has a list of its secrets."""
    file = run.manifest.system.config_file
    if file is None or not (is_needed or file.exists()):
        return None
    return reading.read(file.absolute())


def _sources_of(run: StoredRun) -> Iterator[Source]:
    if run.manifest.file:
        yield from read_sources(Path(run.manifest.file).absolute(), OWN)
    yield from _system_sources(run)


def _system_sources(run: StoredRun) -> Iterator[Source]:
    if file := run.manifest.system.config_file:
        yield from read_sources(file.absolute(), SYSTEM)


def _quoted_lines(data: RunData) -> dict[str, list[LogLine]]:
    """Return the log lines that explain each of the run's failures, by heading."""
    failures = [result for result in terminal.notable(data.results.all) if result.verdict.exit_status]
    quoted: dict[str, list[LogLine]] = {}
    for failure in failures:
        excerpt = node_excerpt(data.log, data.evidence, failure)
        for heading in excerpt.sections:
            quoted[heading] = list(dict.fromkeys([*quoted.get(heading, ()), *excerpt.lines]))
    return quoted


def _replacements(redactor: Redactor, contents: Iterable[bytes]) -> list[str]:
    return describe_replacements(redactor.replacements(b"\n".join(contents).decode(errors="replace")))


def _describe_copy(source: Source, copy: Source) -> str:
    if copy.why_left_out:
        return f"{copy.name}: left out, because {copy.why_left_out}"
    return f"{copy.name}{'' if copy == source else ': a path or a secret was replaced; try the replay'}"


def _create(file: Path, content: bytes, mode: int) -> None:
    """Write a new file whose permissions are at most `mode` from the start."""
    file.parent.mkdir(parents=True, exist_ok=True)
    with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as stream:
        stream.write(content)
