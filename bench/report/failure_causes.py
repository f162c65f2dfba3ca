"""The `Causes` of a run's violations, by which a later search recognizes a known finding.

They must survive a new build, so they have no line numbers, addresses, times or names of nodes.
"""

import hashlib
import itertools
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace

from bench.checkers.crashes import crashes_by_name, has_message
from bench.core.analysis.errors import ORDINARY, WORD, prompt_error
from bench.core.analysis.stacks import dumps_of, function_of, healthy_dumps, unusual_stacks
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import StacksDumped
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import Causes
from bench.report.logs import panics
from bench.report.logs.patterns import ERROR, LOST_PEER, pattern_of
from bench.report.logs.stored import read_log
from bench.runs.result import Run

MAX_MEMBERS = 12
"""The limit of an outage's stacks, and of its logged errors."""
FRAMES = 3
"""The innermost functions that identify a crash. The first is often a library's helper for assertions."""
FRAME = re.compile(
    r"([\w./-]+\.\S+)\([^()]*\)$"  # Go
    r"|\s+at (?:async |new )?([\w$.<>/]+)(?:\(| \()"  # The JVM, Node.js
    r"|\s*#\d+ 0x\w+ in (\S+)"  # A sanitizer
    r"|\s+\d+: +(?:0x\w+ - )?(.+?)(?:::h[0-9a-f]{16})?$"  # Rust
)
"""A frame of a stack that lists the innermost first."""
PYTHON_FRAME = re.compile(r'  File "(?:.*/)?(.+)", line \d+, in (\S+)')
RUNTIME = re.compile(r"(runtime|internal|sync|log|net/http|java|jdk|sun)[./]|__")


def with_causes(run: Run) -> Run:
    """Return the run with the `causes` of its violations. Raises UserError if its stored evidence is damaged."""

    def needs_causes(result: CheckResult) -> bool:
        return result.verdict.is_violation and result.verdict is not Verdict.INVALID

    if not any(map(needs_causes, run.results)):
        return run
    from bench.report.export.cleaned_run import local_folders  # Slow to import.
    from bench.report.export.redaction import Redactor

    stored = run.stored
    redactor = Redactor((), list(stored.secrets()), local_folders(stored.manifest.system, stored), {})
    evidence = stored.evidence()
    log = read_log(stored)
    results = (
        replace(result, causes=causes_of(result, evidence, log, redactor.clean)) if needs_causes(result) else result
        for result in run.results
    )
    return replace(run, results=tuple(results))


def causes_of(
    result: CheckResult, evidence: Evidence, log: Iterable[LogLine], clean: Callable[[str], str] = str
) -> Causes:
    """Return the causes of a CRASH, an OUTAGE or a FAILED assertion.

    `clean` removes the secrets from a message, because a reader could test guesses against its hash.
    """
    if result.verdict is Verdict.CRASH:
        message = clean(result.rule) if has_message(result) else ""
        crashes, _ = crashes_by_name(evidence)  # The result stands for all with its message, wherever they were.
        frames = {_innermost_frames(_last_rows(crash, evidence, log)) for crash in crashes.get(result.rule, [result])}
        frame = "; ".join(sorted(frames - {""}))
        return Causes(message=_hash(message), frame=_hash(frame), stacks=_hashes(_stuck_stacks(result, evidence)))
    if result.verdict is Verdict.OUTAGE:
        return Causes(
            message=_hash(clean(prompt_error(result, evidence))),
            stacks=_hashes(_stuck_stacks(result, evidence)),
            logged=_hashes(_repeated_errors(result, log)),
            scope="one node" if len(result.nodes) == 1 else "several nodes",
        )
    statement = result.place.statement if result.place else " ".join(WORD.findall(result.reason))
    return Causes(message=_hash(clean(statement)))


def _last_rows(crash: CheckResult, evidence: Evidence, log: Iterable[LogLine]) -> list[str]:
    if crash.at_s is None or not crash.nodes:
        return []
    lines = list(panics.lines_of_process(log, crash.nodes[0], crash.at_s, evidence))
    rows = panics.around_panic(iter(lines), panics.last_lines(lines), panics.STACK_LINES - 1) if lines else []
    return [row for _, row in rows]


def _innermost_frames(rows: Sequence[str]) -> str:
    """Return the program's innermost functions in a crashed node's last output, or "".

    Rust prints a stack only on request, and its message on a line of its own. That line counts as a frame.
    """
    if python := [" ".join(match.groups()) for match in map(PYTHON_FRAME.match, rows) if match]:
        return " < ".join(reversed(python[-FRAMES:]))
    pairs = itertools.pairwise(rows)
    messages = [pattern_of(text) for row, text in pairs if panics.RUST_PLACE in row and row.endswith(":")]
    functions = ("".join(filter(None, match.groups())) for match in map(FRAME.match, rows) if match)
    own = [function for function in functions if not RUNTIME.match(function)]
    return " < ".join([*messages[:1], *own[:FRAMES]])


def _stuck_stacks(result: CheckResult, evidence: Evidence) -> list[str]:
    """Return the functions of each unusual stack that a single thread has, or without any, those of the crowded ones.

    Requests pile up at the same places whatever blocks them, so crowds would make different bugs look alike. If several
    nodes do not serve, the thread that blocks them may be on another one, such as a leader that has a fault.
    """
    counts, _ = unusual_stacks(dumps_of(result, evidence), healthy_dumps(evidence.records(StacksDumped)))
    threads = [
        (" < ".join(map(function_of, frames)), count)
        for (frames, _), nodes in counts.items()
        for node, count in nodes.items()
        if len(result.nodes) > 1 or node in result.nodes
    ]
    crowded = {stack for stack, count in threads if count > 1}
    return [stack for stack, _ in threads if stack not in crowded] or list(crowded)


def _repeated_errors(outage: CheckResult, log: Iterable[LogLine]) -> Iterator[str]:
    """Yield the errors that nodes kept logging during the outage, except those of any failover or busy machine."""
    if outage.since_s is None or outage.at_s is None:
        return
    halfway_s = (outage.since_s + outage.at_s) / 2
    during = [line for line in log if outage.since_s <= line.at_s <= outage.at_s]
    counts = Counter(pattern_of(line.message) for line in during)
    for pattern in {pattern_of(line.message) for line in during if line.at_s >= halfway_s}:
        if (
            counts[pattern] > 1
            and ERROR.search(pattern)
            and not (ORDINARY.search(pattern) or LOST_PEER.search(pattern))
        ):
            yield pattern


def _hash(text: str) -> str:
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=4).hexdigest() if text else ""


def _hashes(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(map(_hash, texts)))[:MAX_MEMBERS])
