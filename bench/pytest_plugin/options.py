"""The plugin's options. Each `--cluster-NAME` but `--cluster-replay` is also `cluster_NAME` in the ini file."""

import re
from collections.abc import Sequence
from contextlib import chdir, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
import pytest

from bench import option_prefix
from bench.core.case import PROFILES, NodeSettings, Settings, changed_fields
from bench.runs.folders import runs_path
from bench.scenarios.known_bugs import BUGS
from bench.search.seeds import count, parse_seeds, select_seeds
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from faults.errors import UserError, require_known

if TYPE_CHECKING:
    from bench.replays.failed_test import FailedTest

PREFIX = "--cluster-"
NO_SEEDED_BUG = "none"
"""The value of --cluster-seeded-bug that removes a marker's seeded bug."""
MAX_SEEDS = 100_000
"""Pytest holds an item for each test and seed in memory."""
REPLAY_INPUT = "cluster_replay"
"""The key under which xdist's workers get the failed test. Each could otherwise find another "last" run."""
GIVEN = ("system", "workload", "seeded_bug", "profile", "backend", "timeout_scale", "settings")


class Options(NamedTuple):
    system: SystemSpec
    workload: str | None
    seeded_bug: str | None
    profile: str | None
    backend: str | None
    seeds: Sequence[int]
    timeout_scale: float | None
    runs: Path
    stores_valid_runs: bool
    keep: bool
    diagnose: bool
    settings: Settings
    given: dict[str, str]
    """The options in `GIVEN` that come from the command line or a replayed run, and not from the project."""
    replay: "FailedTest | None"


OPTIONS = pytest.StashKey[Options]()


@option_prefix(PREFIX)
def read(config: pytest.Config) -> Options:
    """Return the options from the command line or ini file, with absolute paths. A wrong one raises UsageError."""

    def value_of(name: str) -> Any:
        return config.getoption(f"cluster_{name}") or config.getini(f"cluster_{name}")

    def folder_of(name: str) -> Path:
        """Return the folder to which the option's paths are relative."""
        return config.invocation_params.dir if config.getoption(f"cluster_{name}") else config.rootpath

    runs = value_of("runs")
    runs_folder = folder_of("runs") / runs if runs else config.invocation_params.dir / runs_path()
    try:
        replay = _failed_test(config, runs_folder) if config.getoption("cluster_replay") else None
        given = _given(config, replay)
        seeded_bug = value_of("seeded_bug")
        profile = value_of("profile")
        backend = value_of("backend")
        seeds = replay.command.options.get("seeds") if replay else value_of("seeds")
        timeout_scale = value_of("timeout_scale")
        keep = value_of("keep")
        if keep and (backend == "simulated" or config.getoption("numprocesses", None)):
            raise UserError("--cluster-keep needs real processes and a terminal; use --cluster-backend live and -n0")
        with chdir(folder_of("system")):
            system = SystemSpec.parse(value_of("system") or str(DEFAULT_SYSTEM)).absolute()
        return Options(
            system=system,
            workload=value_of("workload") or None,
            seeded_bug=require_known("seeded bug", seeded_bug, (*BUGS, NO_SEEDED_BUG)) if seeded_bug else None,
            profile=require_known("profile", profile, PROFILES) if profile else None,
            backend=require_known("backend", backend, ("live", "simulated")) if backend else None,
            seeds=_list_seeds(seeds) if seeds else (),
            timeout_scale=_parse_timeout_scale(timeout_scale) if timeout_scale else None,
            runs=runs_folder,
            stores_valid_runs=bool(runs),
            keep=keep,
            diagnose=bool(value_of("diagnose")),
            settings=_parse_settings(given.get("settings") or ",".join(config.getini("cluster_settings"))),
            given=given,
            replay=replay,
        )
    except ValueError as error:
        raise pytest.UsageError(f"raft-bench: {error}") from None


def _failed_test(config: pytest.Config, runs: Path) -> "FailedTest":
    from bench.replays.failed_test import FailedTest, find_failed_test  # Slow to import.

    if config.getoption("cluster_seeds"):
        raise UserError("--cluster-seeds conflicts with --cluster-replay, which takes the run's seed; leave it out")
    if encoded := getattr(config, "workerinput", {}).get(REPLAY_INPUT):
        return msgspec.json.decode(encoded, type=FailedTest)
    return find_failed_test(runs, config.getoption("cluster_replay"))


def _given(config: pytest.Config, replay: "FailedTest | None") -> dict[str, str]:
    """Return `Options.given`. The options of a replayed run take effect as if the command line had them."""
    overridden = {text.partition("=")[0] for text in config.getoption("override_ini") or ()}
    given = {}
    for name in GIVEN:
        value = config.getoption(f"cluster_{name}", None)
        if not value and f"cluster_{name}" in overridden:
            value = config.getini(f"cluster_{name}")
        if value:
            given[name] = ",".join(value) if isinstance(value, list) else value
    if replay:
        stored = replay.command.options | {"backend": replay.manifest.backend}
        adopted = {name: stored[name] for name in GIVEN if name in stored and name not in given}
        _refuse_programs(adopted)
        vars(config.option).update({f"cluster_{name}": value for name, value in adopted.items()})
        given |= adopted
    return given


def _refuse_programs(stored: dict[str, str]) -> None:
    """Raise UserError unless these options of a run are harmless. Like a case, it may name only a shipped system."""
    if "system" in stored and not SystemSpec.parse(stored["system"]).is_shipped:
        problem = f"refusing the run's system {stored['system']!r}: it can run any code"
        raise UserError(f"{problem}; if you trust it, pass it with --cluster-system")
    if not re.fullmatch(r"\w*", stored.get("workload", "")):
        raise UserError(f"refusing the run's workload {stored['workload']!r}: it is no name; pass --cluster-workload")


def _parse_settings(text: str) -> Settings:
    """Parse pairs such as ``client_timeout_s = 2, node.snapshot_threshold = 100``."""
    names = [*Settings.__struct_fields__, *(f"node.{name}" for name in NodeSettings.__struct_fields__)]
    names.remove("node")
    node: dict[str, str] = {}
    values: dict[str, object] = {"node": node}
    try:
        for pair in filter(str.strip, text.split(",")):
            name, _, value = (part.strip() for part in pair.partition("="))
            require_known("setting", name, names)
            (node if "." in name else values)[name.removeprefix("node.")] = value.strip("\"'")
        return msgspec.convert(values, Settings, strict=False)
    except UserError as error:
        raise UserError(f"cluster_settings is invalid: {error}") from None
    except msgspec.ValidationError as error:
        raise UserError(f"cluster_settings is invalid: {error}; write lines such as client_timeout_s = 2") from None


def with_own_settings(suite: Settings, own: Settings | None) -> Settings:
    """Return the suite's settings with the fields that a test's `own` settings change."""
    if own is None:
        return suite
    node = msgspec.structs.replace(suite.node, **changed_fields(own.node))
    return msgspec.structs.replace(suite, **changed_fields(own) | {"node": node})


def _list_seeds(text: str) -> list[int]:
    total = count(parse_seeds(text))
    if total > MAX_SEEDS:
        raise UserError(f"cannot collect {total:,} seeds: the limit is {MAX_SEEDS:,}; give --cluster-seeds fewer")
    return list(select_seeds(text))


def _parse_timeout_scale(text: str) -> float:
    with suppress(ValueError):
        if 0.01 <= float(text) <= 100:
            return float(text)
    raise UserError(f"--cluster-timeout-scale {text} is invalid; use a number from 0.01 to 100")
