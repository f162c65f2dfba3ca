"""Known findings: the marked cases that a team has committed, and the rule by which one covers a failure.

A known finding must not hide a new bug, so in doubt a failure is new. The price is that one bug may need several marked
cases, for example if it has two symptoms. The rule of `bench.replays.violations` is looser, because a replay runs the
very case that had the bug. A failure of a search comes from any round, and has not been shrunk.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from bench.core.case import Case
from bench.core.verdict import Anomaly, Verdict
from bench.core.violation import Causes, StoredViolation
from bench.replays import case_file
from bench.systems.spec import SystemSpec
from faults.errors import UserError, printable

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
        if file.name.startswith("."):  # An editor's lock, or the attributes that macOS stores beside a file.
            continue
        case = case_file.read(file)
        if case.known is None or not _is_for(case, system):
            continue
        if case.violation is None:
            raise UserError(f'{file}: it is marked as known, but stores no violation; delete its line "known"')
        findings.append(KnownFinding(printable(str(file.relative_to(folder))), file, case.violation, case.known))
    return tuple(findings)


def _is_for(case: Case, system: SystemSpec) -> bool:
    """Return whether the case is for this shipped system, or for a config of this name.

    A marked case has lost its config's folder. For a "system.toml", its build has the name of that folder, which counts
    unless it is a whole checkout.
    """
    named = SystemSpec.parse(case.system)
    file = system.absolute().config_file
    if not (system.is_path and file and named.is_path and named.config_file):
        return named.source == system.source
    is_named_by_folder = file.name == "system.toml" and not file.with_name(".git").exists()
    if is_named_by_folder and case.build and not f"{case.build.system} ".startswith(f"{file.parent.name} "):
        return False
    return named.config_file.name == file.name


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
    # Whether the final reads can tell a lost write from a stale read depends only on the key's later writes.
    if failure.signature.symptom == Anomaly.LOST_OR_STALE:
        return known.signature.symptom in (Anomaly.LOST_OR_STALE, Anomaly.LOST_WRITE, Anomaly.STALE_READ)
    if known.signature.symptom == Anomaly.LOST_OR_STALE:
        return failure.signature.symptom == Anomaly.LOST_WRITE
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
