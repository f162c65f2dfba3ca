"""The function `export`, which decides what an export has, and writes it."""

import contextlib
import os
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import unquote

from bench import FUZZER, PROGRAM
from bench.core import secrets
from bench.core.case import Case
from bench.core.evidence import LogLine
from bench.core.verdict import first_violation
from bench.report import page, terminal
from bench.report.export import script
from bench.report.export.cleaned_run import RunData, own_builds
from bench.report.export.folder import File, require_empty, write_whole
from bench.report.export.issue import describe_replacements, issue
from bench.report.export.literals import named_literals
from bench.report.export.redaction import Redactor, map_texts
from bench.report.export.sources import Source, copy_mode, paths_not_copied, read_sources, with_suspicions
from bench.report.logs.excerpts import node_excerpt
from bench.report.run_view import view_of
from bench.runs import store
from bench.runs.manifest import RunKind
from bench.runs.sources import OWN, SYSTEM, Change, changes_since, first_files
from bench.runs.store import StoredRun
from bench.systems.config import reading, schema
from bench.systems.config.secrets import secrets_of
from bench.systems.spec import NODE_ARGUMENTS, NODE_CONFIG, SystemSpec
from faults.errors import UserError

ISSUE = "ISSUE.md"
SCRIPT = "replay.sh"
SUSPECTS_OPTION = "--with-suspect-files"
CHANGES_UNKNOWN = "the run has no hashes of its config and rounds, so it is not known whether a file has changed since"


def export(run: StoredRun, folder: Path, *, with_logs: bool = False, with_suspects: bool = False) -> list[str]:
    """Write the export of the run into `folder`, and return display lines on its files and its replacements.

    Without `with_logs`, it has only the log lines that ISSUE.md quotes. Without `with_suspects`, it lacks the files
    that may still have a secret. Raises OSError, and UserError if the folder is not empty or cannot be written, or if
    the run cannot be read or is an export itself. `folder` is then unchanged.
    """
    if run.manifest.is_export:
        raise UserError(f"cannot export {run.folder}: it is an export already; send that folder")
    require_empty(folder)
    data = RunData.read(run)
    hint = _hint_at_smallest(run, dict(data.shrunk).get(store.SMALLEST))
    system = run.manifest.system.absolute()
    why_no_replay = _why_no_replay(run, run.case())
    config = _config_of(run, is_needed=not why_no_replay)
    sources = []
    if not why_no_replay:
        sources = [source for part, file in first_files(run.manifest).items() for source in read_sources(file, part)]
    elif config and system.is_path:  # These files stay out, but a node may have logged their secrets.
        with contextlib.suppress(OSError):
            sources = list(read_sources(first_files(run.manifest)[SYSTEM], SYSTEM))
    public = [source for source in sources if source.name.is_relative_to(SYSTEM) and not system.is_path]
    private = [source for source in sources if source not in public]
    given = secrets.of_variables(os.environ).union(secrets_of(system, config), *map(Source.secrets, private))
    builds = own_builds(system)
    redactor = data.redactor(run, given.union(_literals_in_additions(system)), builds)

    copies, literals = with_suspicions([source.cleaned(redactor) for source in private])
    redactor.suspect(literals)  # A node may have logged one, or a traceback may quote its line.
    if not with_suspects:
        copies = [copy._replace(why_left_out=copy.why_left_out or copy.why_suspect) for copy in copies]
    sources, copies = ([], []) if why_no_replay else ([*private, *public], [*copies, *public])
    kept = [copy for copy in copies if not copy.why_left_out]
    left_out = [copy for copy in copies if copy.why_left_out]
    changes = {} if why_no_replay else changes_since(run.manifest)
    warnings = [CHANGES_UNKNOWN] if changes is None else list(_describe_changes(changes, redactor))
    gone = [redactor.clean_source(name) for name, change in (changes or {}).items() if change is Change.GONE]
    unbuilt = []
    if config and system.is_path and not why_no_replay:
        paths = paths_not_copied(config, system.options, first_files(run.manifest)[SYSTEM])
        unbuilt = [redactor.clean_source(path) for path in paths if path not in builds]
    config = _quotable(config, sources, copies, changes or {})
    if config and system.is_path:
        config = map_texts(config, lambda text, _: redactor.clean_source(text))

    data = data.cleaned(redactor)
    quoted = _quoted_lines(data)
    if not with_logs:
        data = data.with_log_lines(line for lines in quoted.values() for line in lines)

    with tempfile.TemporaryDirectory() as scratch:
        data.write(Path(scratch), run)
        with contextlib.chdir(scratch):  # The commands in the report are then relative to the export.
            view = view_of(store.read(Path()))
            texts = {store.REPORT: page.page(view)}
            replay = script.Replay() if why_no_replay else script.replay_of(data)
            if replay.arguments:
                lacking = [*(str(copy.name) for copy in left_out), *gone, *builds.values()]
                texts[SCRIPT] = script.text(replay, lacking, unbuilt)
            files = {file: file.read_bytes() for file in sorted(Path().rglob("*")) if file.is_file()}
            replaced = _replacements(redactor, [*files.values(), *(source.content for source in kept)])
            texts[ISSUE] = issue(
                view,
                quoted,
                config,
                _first_content(OWN, copies),
                **replay._asdict(),
                other_cases=[f"`{name}`" for name, _ in data.shrunk if name != store.SMALLEST],
                builds=list(builds.values()),
                unbuilt=unbuilt,
                project=data.build.title if data.build else "",
                changes=warnings,
                is_config_known=changes is not None,
                left_out=left_out,
                suspects=[copy for copy in kept if copy.why_suspect],
                replaced=replaced,
                with_logs=with_logs,
            )
    files |= {Path(name): text.encode() for name, text in texts.items()}
    mode = copy_mode(run.folder, run.folder) & 0o666  # A file of the run may be private for its secret alone.
    own = [File(name, content, mode) for name, content in files.items()]
    write_whole(folder, [*own, *(File(copy.name, copy.content, copy.mode) for copy in kept)])

    lines = [", ".join(dict.fromkeys(name.parts[0] for name in files))]
    lines += map(_describe_copy, sources, copies)
    lines += [f"replaced by {line}" for line in replaced]
    lines += warnings
    lines += [f"{path}: not included; the receiver must build it, as {ISSUE} says" for path in unbuilt]
    if any(copy.why_left_out == copy.why_suspect for copy in left_out):
        lines.append(f"the replay may need the files that are left out; {SUSPECTS_OPTION} adds those with a literal")
    return [*lines, *hint, f"no {SCRIPT}, because {why_no_replay}"] if why_no_replay else [*lines, *hint]


def _hint_at_smallest(run: StoredRun, smallest: Case | None) -> list[str]:
    """Return a line that names a run in which the run's smallest case has failed, if there is another one."""
    if smallest is None:
        return []
    for other in (run, *store.runs_in(run.folder.resolve().parent.parent).runs):
        with contextlib.suppress(UserError):  # Another run's damage is no reason to refuse this one.
            case = other.case() if other.manifest.verdict is run.manifest.verdict else None
            if case and case.repeated(1).with_violation(None) == smallest.repeated(1).with_violation(None):
                return [] if other is run else [f"for the shorter evidence of {store.SMALLEST}, export {other.id}"]
    return []


def _literals_in_additions(system: SystemSpec) -> Iterator[str]:
    """Yield the named literals in the arguments and config lines of the system's name, which cannot be left out."""
    for word in (word for words in system.variants for word in words):
        if word.startswith((NODE_ARGUMENTS, NODE_CONFIG)):
            addition = unquote(word.partition("=")[2]).encode(errors="replace")
            yield from (literal.value for literal in named_literals(addition, ""))


def _quotable(
    config: schema.SystemConfig | None, sources: list[Source], copies: list[Source], changes: dict[str, Change]
) -> schema.SystemConfig | None:
    """Return the config if ISSUE.md may quote it: its file is quotable, and has not changed since the run."""
    for source, copy in zip(sources, copies, strict=True):
        if source.name.is_relative_to(SYSTEM):
            return config if copy.is_quotable and str(source.name) not in changes else None
    return None


def _first_content(part: Path, copies: Iterable[Source]) -> bytes:
    first = next((copy for copy in copies if copy.name.is_relative_to(part)), None)
    return first.content if first and first.is_quotable else b""


def _describe_changes(changes: dict[str, Change], redactor: Redactor) -> Iterator[str]:
    for name, change in changes.items():
        yield f"`{redactor.clean_source(name)}` {change}"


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
    if manifest.has_invariants:
        return f"only the fuzzer checks its invariants; in a clone, run: {FUZZER} FOLDER/{store.CASE}"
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
    if copy.why_suspect:
        return f"{copy.name}: read it before you send it, because {copy.why_suspect}"
    return f"{copy.name}{'' if copy == source else ': a path or a secret was replaced; try the replay'}"
