"""Loads a case from a file."""

from __future__ import annotations

from pathlib import Path

from bench.core.case import Case
from bench.core.workload import WORKLOADS
from bench.corpus import BUGS
from bench.systems import find_system, is_path
from faults.errors import UserError, require_known


def load(file: Path) -> Case:
    """Load the case, and check that its system, workload and flaw exist. Raises UserError and OSError."""
    try:
        case = Case.from_json(file.read_bytes())
        if not is_path(case.system):  # A system's file may have moved; --system can still name it.
            find_system(case.system)
        require_known("workload", case.workload, WORKLOADS)
        if case.flaw is not None:
            require_known("flaw", case.flaw, BUGS)
    except UserError as error:
        raise UserError(f"{file}: {error}") from error
    return case
