"""ISSUE.md: an export's text for the system's maintainers, with every log line that the export has."""

import ast
import contextlib
import itertools
import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import to_builtins

from bench import __version__
from bench.core.evidence import Evidence, LogLine
from bench.core.secrets import REDACTED
from bench.core.text.events import Event, of_operators, of_probes, of_timeline
from bench.core.timeline import Exit, Logged, Probed, RoundEnded, Triggered
from bench.core.verdict import Verdict, by_precedence, first_violation
from bench.report import page, terminal
from bench.report.export import markdown
from bench.report.logs.excerpts import error_excerpt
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
    until_s = (result and result.at_s) or view.evidence.end_s
    others = [other for other in by_reason.values() if other.verdict is not Verdict.UNKNOWN]
    excerpts = error_excerpt(view.evidence, result) if result else {}
    excerpts |= {heading: list(map(_format, lines)) for heading, lines in quoted.items()}
    shown = [line.message for lines in quoted.values() for line in lines]
    excerpts["further output of nodes, in the timeline"] = list(_recorded_output(view, shown))
    return page.template("export/issue.md").render(
        **more,
        inline=markdown.inline,
        code=markdown.code,
        fenced=markdown.fenced,
        title=manifest.system_title,
        outcome=terminal.outcome(view.run),
        bench=__version__ if manifest.machine.code == code_digest() else "",
        manifest=manifest,
        case=view.case,
        steps=terminal.faults(view.case).splitlines()[1:] if view.case and view.has_steps else [],
        result=result,
        others=["\n  ".join((f"{other.verdict} {other.reason}", *other.details, *other.notes)) for other in others],
        check=page.describe_check(result.check) if result else "",
        is_outcome=result is not None and result.check == OUTCOME,
        test_command="" if manifest.command is None else terminal.repeat_command(view.run),
        config=config,
        options=manifest.system.options.items(),
        settings={name: value for name, value in settings_fields(manifest.plan.settings).items() if name in used},
        summaries=_summaries(round_source),
        until_s=until_s,
        rounds=list(view.evidence.records(RoundEnded)),
        events=_events(view.evidence, until_s),
        log=terminal.sections(excerpts),
    )


def _events(evidence: Evidence, until_s: float) -> list[Event]:
    """Return the events for the steps, in time order. The probes of each round are one event."""
    records = (record for record in evidence.timeline if not isinstance(record, Probed))
    events = [event for event in of_timeline(records) if event.who != ("bench",)]
    events += of_operators(evidence.history)
    ends_s = [ended.at_s for ended in evidence.records(RoundEnded) if ended.at_s < until_s]
    for since_s, end_s in itertools.pairwise([-math.inf, *ends_s, until_s]):
        events += of_probes(evidence, math.nextafter(since_s, math.inf), end_s)
    return sorted(events, key=lambda event: event.at_s)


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
