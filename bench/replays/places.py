"""The source location of a test's failure, which distinguishes failures in a replay.

Each violation of a check has its own failure signature. All failures of the test itself would share one signature, so a
replay derives theirs from the location.
"""

import linecache
import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Self

import msgspec

from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import FailureSignature
from bench.runs.checking import CRASHED, OUTCOME
from bench.runs.outcomes import FAILED_WAIT, TIME_LIMIT

LOCATION = re.compile(r"([^:/]+\.py):(\d+) (\w*)")
"""The start of an outcome's reason: the file, the line, and the type of an exception."""
MAX_SHOWN = 70


class Place(msgspec.Struct, frozen=True):
    file: str
    """The file's name without its folder, or "" for an error outside the user's code."""
    line: int
    """0 if any line may have the statement, because the file has been edited."""
    statement: str
    """The first line of the statement, or the start of the message for an error outside the user's code."""
    kind: str = ""
    """The type of an exception, or "timeout" or "hang"."""

    @classmethod
    def of(cls, result: CheckResult) -> Self | None:
        """Return the place of a test's failed outcome or of an ERROR. None for any other result."""
        if not (result.verdict is Verdict.ERROR or (result.verdict is Verdict.FAILED and result.check == OUTCOME)):
            return None
        location = LOCATION.match(result.reason)
        if not location:
            problem, _, _ = result.reason.partition(": ")
            return cls("", 0, re.sub(r"\d+", "N", problem))
        file, line, word = location.groups()
        source = re.search(rf'(?m)(?:^>|{re.escape(file)}", line {line},.*\n) +(.*)', "\n".join(result.details))
        kind = {CRASHED: word, FAILED_WAIT: "timeout", TIME_LIMIT: "hang"}.get(result.rule, "")
        return cls(file, int(line), source[1].strip() if source else "", kind)

    def in_sources(self, files: Iterable[str]) -> Self:
        """Return the place without its line, unless one of the `files` still has the statement there."""
        lines = (linecache.getline(file, self.line) for file in files if file.endswith(f"/{self.file}"))
        is_unmoved = any(line.strip() == self.statement for line in lines)
        return self if is_unmoved else msgspec.structs.replace(self, line=0)

    def includes(self, other: "Place") -> bool:
        return other == msgspec.structs.replace(self, line=self.line or other.line)

    def __str__(self) -> str:
        where = f"{self.file}:{self.line}" if self.line else self.file
        return " ".join(filter(None, (self.kind and f"{self.kind} at", where, self.statement[:MAX_SHOWN])))


def located(results: Iterable[CheckResult], wanted: Place | None) -> list[CheckResult]:
    """Return the results, in which each failure of the test has the signature of its place.

    An ERROR at the `wanted` place becomes FAILED, so that an exception or a hang counts like an assertion.
    """
    revised = []
    for result in results:
        place = Place.of(result)
        if place and wanted and wanted.includes(place):
            result = replace(result, verdict=Verdict.FAILED, signature=FailureSignature(str(wanted)))
        elif place and result.verdict is Verdict.FAILED:
            result = replace(result, signature=FailureSignature(str(place)))
        revised.append(result)
    return revised
