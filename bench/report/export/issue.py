"""ISSUE.md: an export's text for the system's maintainers, with every log line that the export has."""

import ast
import contextlib
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import to_builtins

from bench import __version__
from bench.core.evidence import LogLine
from bench.core.secrets import REDACTED
from bench.core.text.events import of_operators, of_timeline
from bench.core.timeline import Exit, Logged, RoundEnded, Triggered
from bench.core.verdict import Verdict, by_precedence, first_violation
from bench.report import page, terminal
from bench.report.log_excerpts import error_excerpt
from bench.report.run_view import RunView
from bench.runs.checking import OUTCOME
from bench.runs.manifest import code_digest
from bench.scenarios.rounds import ROUNDS
from bench.systems.config.schema import SystemConfig
from bench.systems.config.templates import fields_in, settings_fields

MAX_LISTED = 4
"""The number of placeholders that one line of the list names."""


def issue(
    view: RunView,
    quoted: Mapping[str, Sequence[LogLine]],
    config: SystemConfig | None,
    round_source: bytes,
    **more: object,
) -> str:
    """Render the text. `quoted` has the log lines by heading, and `round_source` the user's file of rounds, if any."""
    manifest = view.run.manifest
    results = by_precedence(view.results)
    failures = [result for result in results if result.verdict.exit_status]
    result = first_violation(results) or next(iter(failures), None)
    by_reason = {other.reason: other for other in failures if result and other.reason != result.reason}
    used = fields_in(to_builtins(config))
    events = [*of_timeline(view.evidence.timeline), *of_operators(view.evidence.history)]
    excerpts = error_excerpt(view.evidence, result) if result else {}
    excerpts |= {heading: list(map(_format, lines)) for heading, lines in quoted.items()}
    shown = [line.message for lines in quoted.values() for line in lines]
    excerpts["further output of nodes, in the timeline"] = list(_recorded_output(view, shown))
    return page.template("export/issue.md").render(
        **more,
        title=manifest.system_title,
        outcome=terminal.outcome(view.run),
        bench=__version__ if manifest.machine.code == code_digest() else "",
        manifest=manifest,
        case=view.case,
        steps=terminal.faults(view.case).splitlines()[1:] if view.case and view.has_steps else [],
        result=result,
        others=[other for other in by_reason.values() if other.verdict is not Verdict.UNKNOWN],
        check=page.describe_check(result.check) if result else "",
        is_outcome=result is not None and result.check == OUTCOME,
        test_command="" if manifest.command is None else terminal.repeat_command(view.run),
        config=config,
        options=manifest.system.options.items(),
        settings={name: value for name, value in settings_fields(manifest.plan.settings).items() if name in used},
        summaries=_summaries(round_source),
        until_s=(result and result.at_s) or view.evidence.end_s,
        rounds=list(view.evidence.records(RoundEnded)),
        events=sorted(events, key=lambda event: event.at_s),
        log=terminal.sections(excerpts),
    )


def _format(line: LogLine) -> str:
    return f"{line.at_s:9.4f}  {line.node}: {line.message}"


def _recorded_output(view: RunView, shown: Iterable[str]) -> Iterator[str]:
    """Yield the lines that the checks need, such as the last ones before an exit, unless they are already `shown`."""
    seen = set(map(_without_numbers, shown))
    for record in view.evidence.timeline:
        match record:
            case Exit(printed=text) | Logged(line=text) | Triggered(what=text):
                for line in map(str.strip, text.splitlines()):
                    if _without_numbers(line) not in seen:
                        seen.add(_without_numbers(line))
                        yield _format(LogLine(record.node, record.at_s, line))


def _without_numbers(line: str) -> str:
    """Return the line as the timeline has it, whose placeholders for secrets have no numbers."""
    return re.sub(rf"{REDACTED}-\d+_?", REDACTED, line.strip())


def _summaries(round_source: bytes) -> dict[str, str]:
    """Return one-line descriptions by name, for the built-in rounds and the functions in `round_source`."""
    summaries = {built_in.family: built_in.description for built_in in ROUNDS.values()}
    with contextlib.suppress(SyntaxError):  # A placeholder may have replaced a part of a name.
        for statement in ast.parse(round_source).body:
            if isinstance(statement, ast.FunctionDef):
                docstring = ast.get_docstring(statement) or ""
                summaries[statement.name] = docstring.partition("\n")[0]
    return summaries


def describe_replacements(replacements: Iterable[tuple[str, str]]) -> list[str]:
    """Return a line for each description of placeholders, such as "REDACTED-1, REDACTED-2: a secret variable"."""
    groups = defaultdict(list)
    for placeholder, description in replacements:
        groups[description].append(placeholder)
    lines = []
    for description, placeholders in groups.items():
        more = f" and {len(placeholders) - MAX_LISTED} more" if len(placeholders) > MAX_LISTED else ""
        lines.append(f"{', '.join(placeholders[:MAX_LISTED])}{more}: {description}")
    return lines
