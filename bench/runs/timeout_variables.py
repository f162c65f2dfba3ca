"""The KONSUL_RAFT_*_TIMEOUT environment variables, which override the nodes' Raft timeouts in `up`."""

import os

import durationpy

from bench.core.case import PROFILES, NodeSettings, Settings
from bench.systems.bundled.konsul import LOG_LEVEL_VARIABLE, KonsulDefinition
from bench.systems.protocol import SystemDefinition
from faults.errors import UserError

FIELDS = {
    "KONSUL_RAFT_HEARTBEAT_TIMEOUT": "heartbeat_timeout_s",
    "KONSUL_RAFT_ELECTION_TIMEOUT": "election_timeout_s",
    "KONSUL_RAFT_LEADER_LEASE_TIMEOUT": "leader_lease_timeout_s",
    "KONSUL_RAFT_COMMIT_TIMEOUT": "commit_timeout_s",
}


def settings_from_environment(system: SystemDefinition, profile: str) -> Settings | None:
    """Return the profile with KONSUL_RAFT_*_TIMEOUT applied, or None if none applies. A bad value raises UserError."""
    variables = _applicable_variables(system)
    if not variables:
        return None
    timeouts = PROFILES[profile]._asdict() | {"leader_lease_timeout_s": None}
    timeouts |= {FIELDS[name]: _seconds(name) for name in variables}
    try:
        node = NodeSettings(**timeouts)
        return Settings(outage_after_s=node.timings.outage_after_s, node=node)
    except UserError as error:
        given = " ".join(f"{name}={os.environ[name]}" for name in variables)
        base = f"the profile {profile} ({PROFILES[profile]})"
        raise UserError(f"cannot use {given} with {base}: {error}; set timeouts that fit together") from error


def ignored_variables(system: SystemDefinition) -> list[str]:
    """Return the KONSUL_RAFT_* variables that are set, and that `up` ignores."""
    given = {name for name, value in os.environ.items() if name.startswith("KONSUL_RAFT_") and value}
    if isinstance(system, KonsulDefinition):
        given.discard(LOG_LEVEL_VARIABLE)
    return sorted(given.difference(_applicable_variables(system)))


def _applicable_variables(system: SystemDefinition) -> list[str]:
    return [name for name, field in FIELDS.items() if os.environ.get(name) and system.uses_setting(field)]


def _seconds(name: str) -> float:
    text = os.environ[name]
    try:
        return float(durationpy.from_str(text).total_seconds())
    except (ValueError, OverflowError) as error:
        raise UserError(f"invalid {name}: {text!r} is not a duration; write it as 500ms or 1s") from error
