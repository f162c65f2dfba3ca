"""Export of a run as a bug report folder. It copies the code that a run names, and executes none of it."""

import ast
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from msgspec import structs, to_builtins

from bench import PROGRAM, __version__
from bench.core.case import Case
from bench.core.text.events import of_operators, of_timeline
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, first_violation
from bench.report import page, terminal
from bench.report.log_excerpts import error_excerpt, node_excerpt
from bench.report.redaction import has_credentials, redact, redact_source
from bench.report.run_view import RunView, view_of
from bench.runs import case_file, store
from bench.runs.manifest import RunKind
from bench.runs.store import StoredRun
from bench.scenarios.rounds import ROUNDS
from bench.systems.bundle import Bundle, contents_of
from bench.systems.config import schema
from bench.systems.config.templates import fields_in, settings_fields
from bench.systems.spec import SystemSpec
from faults.errors import UserError

SYSTEM = Path("system")
OWN = Path("own")
SCRIPT = "replay.sh"
BUILD_PATH = re.compile("(?<=[@=])/[^@,]+")
"""An absolute path in a system's name, which points to one of the user's own builds."""
WITH_COMMAND = re.compile('"event":"ApplicationStarted"|"step":"Spawn"')
"""Timeline records that contain an application's command line."""
USE_CLONE = '[ -d raft_bench ] && export PATH="$PWD/.venv/bin:$PATH" PYTHONPATH="$PWD"  # Run from a clone.'
PRIVATE_KEY = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----")
"""Marks a TLS key file, which is never exported."""


def export(run: StoredRun, folder: Path) -> list[str]:
    """Write a redacted bug report for the run into `folder`, and return display lines that list its files.

    Raises UserError if the folder is not empty or the run cannot be read, and OSError.
    """
    if folder.exists() and any(folder.iterdir()):
        raise UserError(f"cannot export to {folder}: it is not empty; name a new folder")
    run, case = _smallest(run)
    manifest = run.manifest
    view = replace(view_of(run), with_applications=False)
    result = first_violation(view.results)
    if result is None:
        return _export_evidence(view, folder)
    if reason := _why_no_replay(run, case):
        return [*_export_evidence(view, folder), f"no {SCRIPT}, because {reason}"]
    source = manifest.system.absolute().config_file
    config = schema.read(source) if source else None
    round_file = Path(manifest.file) if manifest.file else None

    system, builds = _portable_name(manifest.system.absolute())
    view = _portable_view(view, case, system, round_file)
    arguments = terminal.repeat_command(replace(view.run, folder=Path())).removeprefix(PROGRAM)
    command = f"python -m raft_bench{arguments}"
    copies = [*_copy(round_file, folder, OWN), *_copy(source, folder, SYSTEM)]
    names = {run.folder.absolute(): "RUN"}
    if round_file:
        names[round_file.parent] = str(OWN)
    if source:
        names[source.parent] = str(SYSTEM)
    view = _with_redacted_texts(view, names)
    issue = _issue(view, result, config, round_file, command=command, builds=builds)
    script = f'{USE_CLONE}\ncd "$(dirname "$0")" && exec {command} "$@"\n'
    return [*_write_files(view, folder, names, {"ISSUE.md": issue, SCRIPT: script}), *copies]


def _export_evidence(view: RunView, folder: Path) -> list[str]:
    """Export only the report and logs, if the run has no violation or cannot be replayed. Return the file names."""
    names = {view.run.folder.absolute(): "RUN"}
    return _write_files(_with_redacted_texts(replace(view, case=None), names), folder, names, {})


def _why_no_replay(run: StoredRun, case: Case | None) -> str | None:
    """Return why a script cannot repeat the run and what to send instead, or None if it can."""
    manifest = run.manifest
    if manifest.kind is RunKind.UP and manifest.verdict is None:
        return "the run has not ended; export it again after `down`"
    if case and case.applications:
        as_test = f"{PROGRAM} show {run.id} --as-test"
        return f"a replay cannot start the application {case.applications[0]}; add the test from: {as_test}"
    is_built_in_or_file = not manifest.file or (manifest.file.endswith(".py") and "/" in manifest.file)
    if manifest.kind in (RunKind.TEST, RunKind.CHECKUP) or manifest.command or not is_built_in_or_file:
        return "the run is not a case; add your test or your command"
    return None


def _portable_view(view: RunView, case: Case | None, system: str, round_file: Path | None) -> RunView:
    """Return a copy of `view` that works on another machine: it names the exported system and file of custom rounds."""
    manifest = view.run.manifest
    portable = structs.replace(
        manifest,
        kind=RunKind.CASE if case else manifest.kind,
        plan=structs.replace(manifest.plan, system=system),
        file=str(OWN / round_file.name) if round_file else None,
    )
    return replace(view, run=StoredRun(view.run.folder, portable), case=case.on(system) if case else None)


def _with_redacted_texts(view: RunView, names: Mapping[Path, str]) -> RunView:
    """Return `view` with its log and errors redacted, before escaping or shortening can disguise a secret."""
    messages = redact("\n".join(line.message for line in view.log), names).split("\n")
    log = [line._replace(message=text) for line, text in zip(view.log, messages, strict=False)]
    redacted = cache(partial(redact, folders=names))
    history = []
    for op in view.evidence.history:
        response = op.response._replace(reason=redacted(op.reason), message=redacted(op.response.message))
        history.append(structs.replace(op, response=response))
    return replace(view, log=log, evidence=replace(view.evidence, history=tuple(history)))


def _write_files(view: RunView, folder: Path, names: Mapping[Path, str], extra: Mapping[str, str]) -> list[str]:
    """Write the report, case, logs and `extra` files, redacted, and list them. `names` maps paths to placeholders."""
    texts = {**extra, store.REPORT: page.page(view)}
    if view.case:
        texts[store.CASE] = view.case.to_json().decode()
    for file in (store.LOG, store.HISTORY, store.TIMELINE):
        texts[f"logs/{file}"] = _without_applications(_read(view.run.folder / file), view.evidence.applications)
    store.unpack(folder, {file: redact(text, names).encode() for file, text in texts.items()})
    return list(texts)


def _without_applications(text: str, names: Collection[str]) -> str:
    """Remove the output of the applications in `names`, and all spawned commands: they cannot be redacted reliably."""
    prefixes = tuple(f"{name} " for name in names)
    kept = (line for line in text.split("\n") if not (line.startswith(prefixes) or WITH_COMMAND.search(line)))
    return "\n".join(kept)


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


def _portable_name(system: SystemSpec) -> tuple[str, list[str]]:
    """Return the system's name without local paths, and the paths in the export where custom builds must be placed."""
    name = str(Bundle.of(system).at(SYSTEM))
    paths = dict.fromkeys(BUILD_PATH.findall(name))
    builds = {path: f"build{number}/{Path(path).name}" for number, path in enumerate(paths, 1)}
    portable = BUILD_PATH.sub(lambda match: builds[match[0]], name)
    return redact(portable, {}), list(builds.values())


def _read(file: Path) -> str:
    # A link in a run from elsewhere would copy any file into the export.
    return file.read_text(errors="replace") if file.is_file() and not file.is_symlink() else ""


def _copy(source: Path | None, folder: Path, part: Path) -> list[str]:
    """Copy `source` and the files it refers to into ``folder / part``, redacted. Return lines that list them."""
    if source is None:
        return []
    lines = []
    for name, (content, is_executable) in contents_of(source).items():
        if PRIVATE_KEY.search(content):
            lines.append(f"{part / name}: left out, because it has a private key")
            continue
        redacted = content
        with suppress(UnicodeDecodeError):
            redacted = redact_source(content.decode(), {source.parent: "."}).encode()
        store.unpack(folder / part, {name: redacted})
        (folder / part / name).chmod(0o755 if is_executable else 0o644)
        warning = "" if redacted == content else ": a path or a token was replaced; try the replay"
        lines.append(f"{part / name}{warning}")
        if has_credentials(redacted.decode(errors="replace")):
            lines.append(f"{part / name}: still has a password, which the replay may need; remove it if it is secret")
    return lines


def _summaries(round_file: Path | None) -> dict[str, str]:
    """Return one-line descriptions by name, for the built-in rounds and the functions in `round_file`."""
    summaries = {built_in.family: built_in.description for built_in in ROUNDS.values()}
    if round_file:
        for statement in ast.parse(round_file.read_bytes()).body:
            if isinstance(statement, ast.FunctionDef):
                docstring = ast.get_docstring(statement) or ""
                summaries[statement.name] = docstring.partition("\n")[0]
    return summaries


def _issue(
    view: RunView, result: CheckResult, system: schema.SystemConfig | None, round_file: Path | None, **more: object
) -> str:
    manifest = view.run.manifest
    used = fields_in(to_builtins(system))
    events = [*of_timeline(view.evidence.timeline), *of_operators(view.evidence.history)]
    excerpt = node_excerpt(view.log, view.evidence, result)
    return page.template("issue.md").render(
        **more,
        title=manifest.system_title,
        bench=__version__,
        manifest=manifest,
        case=view.case,
        steps=terminal.faults(view.case).splitlines()[1:] if view.case and view.has_steps else [],
        result=result,
        check=page.describe_check(result.check),
        config=system,
        options=manifest.system.options.items(),
        settings={name: value for name, value in settings_fields(manifest.plan.settings).items() if name in used},
        summaries=_summaries(round_file),
        until_s=result.at_s or view.evidence.end_s,
        rounds=list(view.evidence.records(RoundEnded)),
        events=sorted(events, key=lambda event: event.at_s),
        log=terminal.sections(error_excerpt(view.evidence, result) | excerpt.sections),
    )
