"""The loader for a file with the user's own rounds."""

from pathlib import Path

from bench.cluster.round_engine.fault_round import gather
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.core.capabilities import CAPABILITIES
from bench.core.user_code.loading import execute_file
from bench.scenarios.rounds import ROUNDS, Round
from bench.systems.protocol import SystemDefinition
from bench.workloads import FUNCTIONS
from faults.errors import UserError


def load(path: Path) -> dict[str, Round]:
    """Execute the file, and return its rounds by name, in definition order.

    Raises as `execute_file` does, and UserError if the file has no round, or two with one name.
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
    """Return the built-in rounds and those of the user's file, which may replace them. Raises as `load` does."""
    return ROUNDS | load(file) if file else dict(ROUNDS)


def check_unsupported(system: SystemDefinition) -> None:
    """Raise UserError if the system config's `unsupported` has a name that is no capability, round or modifier."""
    families = (round_.family for round_ in ROUNDS.values())
    system.check_unsupported(dict.fromkeys((*CAPABILITIES, *FUNCTIONS, *families, *ROUNDS, *MODIFIERS)))
