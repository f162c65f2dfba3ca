"""The loader for a file with the user's own rounds."""

from pathlib import Path

from bench.cluster.round_engine.fault_round import gather
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.cluster.round_engine.sweep import ALL_SWEEPS
from bench.core.capabilities import CAPABILITIES
from bench.core.user_code.loading import execute_file
from bench.scenarios.rounds import ROUNDS, Round
from bench.systems.protocol import SystemDefinition
from bench.workloads import FUNCTIONS
from faults.errors import UserError


def load(path: Path) -> dict[str, Round]:
    """Execute a user's Python file, and return its rounds (fault scenarios) by name, in definition order.

    Raises UserCodeError if it raises or hangs, and UserError if it is unreadable, has no round, or repeats a name.
    """
    module = execute_file(path)
    try:
        rounds = gather(module)
    except UserError as error:
        raise UserError(f"{path}: {error}") from error
    if not rounds:
        raise UserError(f"{path} has no round; decorate a function with @fault_round from raft_bench.api")
    return rounds


def known_rounds(file: Path | None) -> dict[str, Round]:
    """Return the built-in rounds (fault scenarios) by name, extended or overridden by those in the user's `file`."""
    return ROUNDS | load(file) if file else dict(ROUNDS)


def check_unsupported(system: SystemDefinition) -> None:
    """Raise UserError if the system config's `unsupported` setting has an unknown name, such as a misspelled fault."""
    families = (round_.family for round_ in ROUNDS.values())
    system.check_unsupported(dict.fromkeys((*CAPABILITIES, *FUNCTIONS, *families, *ROUNDS, ALL_SWEEPS, *MODIFIERS)))
