"""The entries of `expected`, read as a system config has them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from bench.checkers.logs import LogPatterns
from bench.core.expected import Expected
from bench.core.timeline import Logged, Record
from bench.core.verdict import CheckResult
from bench.systems.config.schema import SystemConfig


def entries(toml: str) -> tuple[Expected, ...]:
    return msgspec.toml.decode(f"command = 'mydb'\n{toml}", type=SystemConfig).expected


def suggested(result: CheckResult) -> tuple[Expected, ...]:
    """Return the entries of a system config into which the result's suggestion was pasted."""
    return entries(result.advice[-1].split("add to the system config: ")[1])


def scanned(records: Iterable[Record], expected: tuple[Expected, ...]) -> Iterator[Record]:
    """Yield the records, after searching each logged line as a live run does."""
    for record in records:
        if not isinstance(record, Logged):
            yield record
        elif found := LogPatterns().search(record.line, [entry.log for entry in expected if entry.log]):
            panic = found.pattern if found.is_panic else ""
            yield Logged(record.at_s, record.node, record.line, panic, found.expected)
