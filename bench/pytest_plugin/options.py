"""The plugin's options. Each `--cluster-NAME` is also `cluster_NAME` in the ini file."""

from collections.abc import Sequence
from contextlib import chdir
from pathlib import Path
from typing import NamedTuple

import pytest

from bench.commands.options import runs_path
from bench.core.case import PROFILES
from bench.scenarios.known_bugs import BUGS
from bench.search.seeds import parse_seeds
from bench.systems import BUILT_IN, absolute_name
from faults.errors import UserError, require_known

NAMES = ("system", "workload", "flaw", "profile", "world", "seeds", "patience", "runs", "keep")
NO_FLAW = "none"


class Options(NamedTuple):
    system: str
    workload: str | None
    flaw: str | None
    profile: str | None
    world: str | None
    seeds: Sequence[int]
    patience: float | None
    runs: Path
    stores_valid_runs: bool
    keep: bool


OPTIONS = pytest.StashKey[Options]()


def read(config: pytest.Config) -> Options:
    """Return the options, with absolute paths. Raises pytest.UsageError."""

    def folder_of(name: str) -> Path:
        """Return the folder to which the option's paths are relative."""
        return config.invocation_params.dir if config.getoption(f"cluster_{name}") else config.rootpath

    values = (config.getoption(f"cluster_{name}") or config.getini(f"cluster_{name}") for name in NAMES)
    system, workload, flaw, profile, world, seeds, patience, runs, keep = values
    try:
        if keep and (world == "simulated" or config.getoption("numprocesses", None)):
            raise UserError("--cluster-keep needs real processes and a terminal; use --cluster-world live and -n0")
        if patience and not 0.01 <= float(patience) <= 100:
            raise UserError(f"--cluster-patience {patience} is out of range; use 0.01 to 100")
        with chdir(folder_of("system")):
            system = absolute_name(system or BUILT_IN)
        return Options(
            system=system,
            workload=workload or None,
            flaw=require_known("flaw", flaw, (*BUGS, NO_FLAW)) if flaw else None,
            profile=require_known("profile", profile, PROFILES) if profile else None,
            world=require_known("world", world, ("live", "simulated")) if world else None,
            seeds=parse_seeds(seeds) if seeds else (),
            patience=float(patience) if patience else None,
            runs=folder_of("runs") / runs if runs else config.invocation_params.dir / runs_path(),
            stores_valid_runs=bool(runs),
            keep=keep,
        )
    except ValueError as error:
        raise pytest.UsageError(f"raft-bench: {error}") from None
