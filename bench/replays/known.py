"""Known findings: the marked cases that a team has committed, and the rule by which one covers a failure.

A known finding must not hide a new bug, so in doubt a failure is new. The price is that one bug may need several marked
cases, for example if it has two symptoms. The rule of `bench.replays.violations` is looser, because a replay runs the
very case that had the bug. A failure of a search comes from any round, and has not been shrunk.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from bench.core.verdict import Verdict
from bench.core.violation import Causes, StoredViolation
from bench.replays import case_file
from bench.systems.spec import SystemSpec
from faults.errors import UserError

SUFFIX = ".case.json"
REMOVE_MARK = 'delete the line "known" from the case file, which then is a regression test and hides no finding'


class KnownFinding(NamedTuple):
    name: str
    """The path of its case file within the folder."""
    file: Path
    violation: StoredViolation
    note: str


def read_known(folder: Path, system: SystemSpec) -> tuple[KnownFinding, ...]:
    """Return the marked cases of this system below the folder. Raises OSError, and UserError for an invalid case.

    A missing folder has none, because Git keeps no empty one.
    """
    if folder.exists() and not folder.is_dir():
        raise UserError(f"cannot read known findings from {folder}: it is no folder; name the one that has the cases")
    findings = []
    for file in sorted(folder.rglob(f"*{SUFFIX}")):
        case = case_file.read(file)
        if case.known is None or _name_of(SystemSpec.parse(case.system)) != _name_of(system):
            continue
        if case.violation is None:
            raise UserError(f'{file}: it is marked as known, but stores no violation; delete its line "known"')
        findings.append(KnownFinding(str(file.relative_to(folder)), file, case.violation, case.known))
    return tuple(findings)


def _name_of(system: SystemSpec) -> str:
    """Return a shipped system's name, or the name of a config's file. A marked case has lost that file's folder."""
    file = system.config_file
    return file.name if file and system.is_path else system.source


def find_known(findings: Iterable[KnownFinding], failure: StoredViolation) -> KnownFinding | None:
    """Return the finding that covers the failure, or None if that is new. Of several, it needs the most faults."""
    covering = (finding for finding in findings if covers(finding.violation, failure))
    return max(covering, key=lambda finding: len(_faults(finding.violation)), default=None)


def covers(known: StoredViolation, failure: StoredViolation) -> bool:
    """Return whether the failure has the known verdict and symptom, the faults that it needs, and no other cause."""
    has_faults = _faults(known) <= _faults(failure)
    if not (_has_symptom(known, failure) and has_faults) or has_other_cause(known, failure):
        return False
    if known.verdict == Verdict.INVALID:
        return known.causes.step in ("", failure.causes.step)
    return any(_agreements(known.causes, failure.causes))


def has_other_cause(known: StoredViolation, failure: StoredViolation) -> bool:
    """Return whether a message, a frame, the stacks or the logged errors that both have differ."""
    return not all(_agreements(known.causes, failure.causes))


def _has_symptom(known: StoredViolation, failure: StoredViolation) -> bool:
    if known.verdict != failure.verdict or known.causes.scope != failure.causes.scope:
        return False
    # A crash's symptom is its message, from which the marked case may have lost a secret or a path.
    if known.verdict == Verdict.CRASH and known.causes.message and failure.causes.message:
        return known.causes.message == failure.causes.message
    return known.signature._replace(faults=()) == failure.signature._replace(faults=())


def why_cannot_cover(violation: StoredViolation) -> str:
    """Return why no failure could be recognized as this one, or ""."""
    if covers(violation, violation):
        return ""
    return f"its {violation.verdict} has no recorded message, error or stack, so any other one would look the same"


def _faults(violation: StoredViolation) -> set[str]:
    """Return the kinds of faults that took effect before the violation. For a measured case, all replays had them."""
    return set(violation.precondition.faults if violation.precondition else violation.signature.faults)


def _agreements(known: Causes, found: Causes) -> Iterator[bool]:
    """Yield for each cause that both have whether it agrees.

    A busy thread or a stray error can join a set, so it is enough that two sets share most of their members.
    """
    for one, other in ((known.message, found.message), (known.frame, found.frame)):
        if one and other:
            yield one == other
    for some, others in ((known.stacks, found.stacks), (known.logged, found.logged)):
        if some and others:
            yield 2 * len({*some} & {*others}) > len({*some, *others})
