"""The examples in the documentation. An HTML comment above a code block says how it is tested:

* `file: NAME`: the block is written to this file before the page's commands run.
* `run`: each `$` command is run, and must print exactly the lines below it. Numbers and spacing may differ. Output
  that is shortened must have a line `...`, and a command may be shown without any output.
* `live`: each command must print the lines below it, with a cluster of three running.
* `tutorial`: shell commands in a copy of docs/tutorials/quorumdb. The `outline` of their output must match.
* `pytest`: a pytest command on the page's files, whose output must match as for `run`.
* `upgrade`: a pytest command on two builds of the README's database, whose output must match as for `run`.
* `debugging`, `gdb`: the commands of the guide to debugging (tests/live/commands/test_debugging_guide.py).
* `checkup`: the steps that `doctor` shows for the tutorial's store (tests/live/commands/test_checkup.py).
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[1]
PATTERNS = ("*.md", "docs/**/*.md", "examples/*.md", "examples/*/*.md", "findings/**/*.md")
PAGES = {str(file.relative_to(ROOT)): file.read_text() for pattern in PATTERNS for file in sorted(ROOT.glob(pattern))}
VARYING = re.compile(r"\d{8}T\d{6}Z[\w-]*|\b[0-9a-f]{12,}\b|\d+|[-=_]{3,}|(?<![\w.])/\S+")
"""IDs of runs, digests, numbers, rules as wide as the terminal, and absolute paths."""
PROGRESS = re.compile("(exploring|shrinking|replaying)[:, ]")
EVENT_OR_NOTE = re.compile(r" +(\d+\.\d{4} |note: )| {10}\S|new log lines since")
"""The lines that vary between live runs. A run has new log lines only if a node happens to log something."""
ADVICE = re.compile(r"(?<=^  \d\.) .*")
"""The text of a search's numbered advice, which depends on what the machine can do."""
ASSERTIONS = {
    "sentinel_failover": "the counter still waits for n",
    "lost_reply": "one visit was counted 2 times",
    "fenced_lock": "alice overwrote bob's report without the lock",
    "stalled_lease": "the lock is gone",
}
"""For each application in examples/, a part of the assertion that its bug fails."""


def pages_with(marker: str) -> list[str]:
    return [page for page, text in PAGES.items() if f"<!-- {marker} -->" in text]


def replayed_findings() -> dict[str, str]:
    """Return the documented verdict of each finding that findings/README.md marks as replayed."""
    return dict(re.findall(r"(?m)\((\w+)/README\.md\)[^|]*\| ([A-Z]+) \|.*\| yes \|$", PAGES["findings/README.md"]))


def write_files(page: str, folder: Path) -> None:
    for name, content in re.findall(r"(?s)<!-- file: (\S+) -->\n```\w+\n(.*?)```", PAGES[page]):
        (folder / name).write_text(content)


def apply_diff(diff: str, program: Path) -> None:
    before = re.sub(r"(?m)^(\+.*\n|.)", "", diff)
    after = re.sub(r"(?m)^(-.*\n|.)", "", diff)
    assert before in program.read_text()
    program.write_text(program.read_text().replace(before, after))


def commands(page: str, marker: str) -> Iterator[tuple[list[str], list[str]]]:
    """Yield the arguments and the shown output of each command. Those of pytest begin with "pytest"."""
    for block in re.findall(rf"(?s)<!-- {marker} -->\n```console\n(.*?)```", PAGES[page]):
        for example in re.split(r"\$ (?:python -m bench |raft-bench |(?=pytest ))", block)[1:]:
            command, *shown = example.splitlines()
            yield shlex.split(command), shown


def _shape(line: str) -> list[str]:
    # The order of a partition's groups depends on which node was the leader.
    return sorted(VARYING.sub("0", line).split())


def missing_lines(shown: list[str], output: str) -> list[str]:
    """Return the shown lines that the output lacks."""
    printed = list(map(_shape, output.splitlines()))
    return [line for line in shown if line.strip() != "..." and _shape(line) not in printed]


def differences(shown: list[str], output: str) -> list[str]:
    """Return the shown lines that the output lacks, and the printed ones that the page omits without saying so."""
    problems = [f"not printed: {line}" for line in missing_lines(shown, output)]
    if shown and "..." not in map(str.strip, shown):
        printed = [line for line in output.splitlines() if line.strip() and not PROGRESS.match(line)]
        problems += [f"not shown; add it, or a line '...': {line}" for line in missing_lines(printed, "\n".join(shown))]
    return problems


def outline(lines: list[str]) -> list[str]:
    """Return the first words of each line, without the events and notes, which differ from one live run to the next."""
    beginnings = []
    for line in lines:
        if line.strip() and not PROGRESS.match(line) and not EVENT_OR_NOTE.match(line):
            words = re.sub(r"\S+/\S+", "PATH", VARYING.sub("0", ADVICE.sub("", line))).split()
            beginnings.append(" ".join(word.removesuffix("s") for word in words[:4]))
    return beginnings
