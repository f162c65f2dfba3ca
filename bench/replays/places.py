"""The places that distinguish a test's own failures in a replay.

Each violation of a check has its own failure signature. All failures of the test itself would share one signature, so a
replay derives theirs from the `Place` of the exception.
"""

import linecache
import re
from collections.abc import Iterable
from dataclasses import replace

import msgspec

from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import FailureSignature, Place
from bench.runs.checking import CRASHED, OUTCOME
from bench.runs.outcomes import HANG, PLACE_KINDS

OLD_LOCATION = re.compile(r"([^:/]+\.py):(\d+) (?:[\w.]*\.)?(\w*)")
"""The start of an outcome's reason in a run without places: the file, the line, and the type of an exception."""


def place_of(result: CheckResult) -> Place | None:
    """Return the place of a test's failed outcome or of an ERROR. None for any other result."""
    if not (result.verdict is Verdict.ERROR or (result.verdict is Verdict.FAILED and result.check == OUTCOME)):
        return None
    problem, _, _ = result.reason.partition(": ")
    return result.place or Place("", 0, re.sub(r"\d+", "N", problem))


def migrated(result: CheckResult) -> CheckResult:
    """Return a stored result with its place. A run from before places were stored has it only in the result's text."""
    location = OLD_LOCATION.match(result.reason)
    if result.place or not location:
        return result
    file, line, word = location.groups()
    source = re.search(rf'(?m)(?:^>|{re.escape(file)}", line {line},.*\n) +(.*)', "\n".join(result.details))
    kind = PLACE_KINDS.get(result.rule, "")
    if result.rule == CRASHED:
        kind = HANG if "did not finish" in result.reason and word == "the" else word
    return replace(result, place=Place(file, int(line), source[1].strip() if source else "", kind))


def in_sources(place: Place, files: Iterable[str]) -> Place:
    """Return the place without its line, unless one of the `files` still has the statement there."""
    lines = (linecache.getline(file, place.line) for file in files if file.endswith(f"/{place.file}"))
    is_unmoved = any(line.strip() == place.statement for line in lines)
    return place if is_unmoved else msgspec.structs.replace(place, line=0)


def located(results: Iterable[CheckResult], wanted: Place | None) -> list[CheckResult]:
    """Return the results, in which each failure of the test has the signature of its place.

    An ERROR at the `wanted` place becomes FAILED, so that an exception or a hang counts like an assertion.
    """
    revised = []
    for result in results:
        place = place_of(result)
        if place and wanted and wanted.includes(place):
            result = replace(result, verdict=Verdict.FAILED, signature=FailureSignature(str(wanted)))
        elif place and result.verdict is Verdict.FAILED:
            result = replace(result, signature=FailureSignature(str(place)))
        revised.append(result)
    return revised
