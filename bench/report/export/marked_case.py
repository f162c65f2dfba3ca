"""The copy of a case that a team commits as a known finding. It is cleaned as an export is."""

import hashlib
import itertools
import os
from pathlib import Path

from msgspec import structs

from bench import PROGRAM
from bench.core import secrets
from bench.core.case import Case
from bench.replays import case_file
from bench.replays.known import SUFFIX, why_cannot_cover
from bench.report.export.cleaned_run import local_folders, own_builds, portable_name, with_public_builds
from bench.report.export.redaction import Redactor
from bench.runs import store
from bench.runs.private_files import write_atomically
from bench.runs.store import StoredRun
from bench.systems.config import reading
from bench.systems.config.secrets import secrets_of
from bench.systems.spec import SystemSpec
from faults.errors import UserError, printable

MAX_NAME_CHARS = 60


def add_known(file: Path, run: StoredRun | None, folder: Path, note: str) -> Path:
    """Write the case in `file` into the folder, marked as known with this note, and return the copy's path.

    `run` is the run that has the file, if any. The same case replaces its earlier copy, and no other file is replaced.
    Raises OSError, and UserError if the case is invalid or could cover no failure.
    """
    case = case_file.read(file)
    if case.violation is None or case.applications:
        raise UserError(f"cannot mark {file}: it is no failing case of a search; name a finding of: {PROGRAM} explore")
    if reason := why_cannot_cover(case.violation):
        advice = f"to hide all with its symptom, use: explore --ignore {str(case.violation.signature)!r}"
        raise UserError(f"cannot mark {file}: {reason}; {advice}")
    copy = _cleaned(case, run)
    assert copy.violation is not None
    words = store.UNSAFE_IN_NAME.sub("_", str(copy.violation.signature))[:MAX_NAME_CHARS].strip("_.-")
    digest = hashlib.blake2b(structs.replace(copy, known=None).to_json(), digest_size=3).hexdigest()
    target = folder / f"{words}-{digest}{SUFFIX}"
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(target, structs.replace(copy, known=printable(note)).to_json(), secrets.Secrets())
    return target


def _cleaned(case: Case, run: StoredRun | None) -> Case:
    system = SystemSpec.parse(case.system).absolute()
    config_file = system.config_file
    config = reading.read(config_file) if config_file and system.is_path and config_file.is_file() else None
    own = secrets_of(system, config)
    given = own.union(secrets.of_variables(os.environ), run.secrets() if run else ())
    renamed: dict[str, str] = {}
    redactor = Redactor(case, given, local_folders(system, run), renamed)
    builds = own_builds(system)
    for named in system, SystemSpec.parse(case.system):
        for version in itertools.chain([named], named.versions):
            renamed[str(version)] = portable_name(version, builds, redactor)
    return redactor.clean(with_public_builds(case))
