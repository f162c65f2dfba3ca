"""The options that `explore`, `shrink` and `replay` share, and their effect on a stored case."""

from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from bench.core.case import Case, Rounds
from bench.core.verdict import Visibility
from bench.replays import case_file
from bench.replays.rates import without_rate
from bench.scenarios.known_bugs import FINDINGS
from bench.systems.spec import SystemSpec
from faults.disk.data_loss import DiskModel
from faults.errors import UserError


class CaseOptions(NamedTuple):
    """The options of all commands that run cases. Those that the user has not given are None."""

    system: SystemSpec | None
    visibility: Visibility | None
    jobs: int | None
    timeout_scale: float | None
    disk: DiskModel | None


def find_case(source: str, options: CaseOptions, round_file: str | None) -> tuple[Case, str, CaseOptions]:
    """Load the case from `source`, a file or a run, and apply `options`. Raises UserError if it is missing or invalid.

    Returns the case, its name, and `options` with the system and visibility filled in from the source.
    """
    page = FINDINGS / source / "README.md"
    if page.exists() and not Path(source).exists():
        raise UserError(f"the finding {source} has no case to replay; to reproduce it, follow {page}")
    case, name, visibility = case_file.find(source, options.system)
    if round_file and not (isinstance(case.body, Rounds) and round_file.endswith(".py")):
        raise UserError("--rounds cannot choose the rounds of a case; pass only the FILE.py that defines them, if any")
    is_other_disk = options.disk not in (None, case.settings.disk or "ext4")
    is_other_scale = options.timeout_scale not in (None, case.settings.timeout_scale)
    if is_other_disk or is_other_scale or options.visibility not in (None, visibility):
        case = replace(without_rate(case), known=case.known)  # It was measured under other conditions.
    options = options._replace(system=SystemSpec.parse(case.system), visibility=options.visibility or visibility)
    return case.with_timeout_scale(options.timeout_scale).with_disk(options.disk), name, options
