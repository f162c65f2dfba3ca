"""The examples in the documentation. An HTML comment above a code block says how it is tested:

* `file: NAME`: the block is written to this file before the page's commands run.
* `run`: each `$` command is run, and must print the lines below it. Numbers and spacing may differ.
* `live`: the same, with a cluster of three running.
* `checkup`: the steps that `doctor` shows for the tutorial's store (tests/integration/commands/test_checkup.py).
* `tutorial`: shell commands in a copy of docs/tutorials/quorumdb. Only the first four words of each line must match.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[1]
PATTERNS = ("*.md", "docs/**/*.md", "examples/*.md", "examples/*/*.md", "findings/**/*.md")
PAGES = {str(file.relative_to(ROOT)): file.read_text() for pattern in PATTERNS for file in sorted(ROOT.glob(pattern))}


def pages_with(marker: str) -> list[str]:
    return [page for page, text in PAGES.items() if f"<!-- {marker} -->" in text]


def write_files(page: str, folder: Path) -> None:
    for name, content in re.findall(r"(?s)<!-- file: (\S+) -->\n```\w+\n(.*?)```", PAGES[page]):
        (folder / name).write_text(content)


def commands(page: str, marker: str) -> Iterator[tuple[list[str], list[str]]]:
    """Yield the arguments and the shown output of each command."""
    for block in re.findall(rf"(?s)<!-- {marker} -->\n```console\n(.*?)```", PAGES[page]):
        for example in re.split(r"\$ (?:python -m bench|raft-bench) ", block)[1:]:
            command, *shown = example.splitlines()
            yield shlex.split(command), shown


def missing_lines(shown: list[str], output: str) -> list[str]:
    """Return the shown lines that the output lacks."""

    def shape(line: str) -> list[str]:
        # The order of a partition's groups depends on which node was the leader.
        return sorted(re.sub(r"\d+", "0", line).split())

    printed = list(map(shape, output.splitlines()))
    return [line for line in shown if shape(line) not in printed]
