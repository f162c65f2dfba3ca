"""The loader for the user's scenarios and rounds: ``my_scenarios.py`` or ``my_scenarios.py::name``."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from bench import PROGRAM
from bench.cluster.scenario import Scenario, find, gather
from bench.core.capabilities import CAPABILITIES
from bench.round_engine.circumstances import CIRCUMSTANCES
from bench.rounds import ROUNDS, Round
from bench.scenarios import built_in
from bench.systems.protocol import SystemDefinition
from bench.user_code.loading import execute_file
from bench.workloads import FUNCTIONS
from faults.errors import UserError

SCENARIOS = gather(built_in)


def select_scenarios(arguments: Iterable[str]) -> list[Scenario]:
    """Resolve command-line arguments to scenarios, in order and without duplicates.

    An argument is a built-in name or pattern (see `find`), a file, or ``file.py::name``. Each file is loaded once.
    Raises UserError and UserCodeError.
    """
    files: dict[Path, Mapping[str, Scenario]] = {}
    scenarios: list[Scenario] = []
    for argument in arguments:
        path, separator, name = argument.partition("::")
        if not path.endswith(".py"):
            scenarios += find(argument, {**SCENARIOS, **ROUNDS})
            continue
        file = Path(path).resolve()
        if file not in files:
            files[file] = load(Path(path).absolute())
        if separator:
            scenarios += find(name, files[file], f"{PROGRAM} list {path}")
        else:
            scenarios += files[file].values()
    distinct = {(scenario.file, scenario.name): scenario for scenario in scenarios}
    return list(distinct.values())


def load(path: Path) -> dict[str, Scenario]:
    """Return the file's scenarios by name, in definition order. Raises UserError and UserCodeError."""
    module = execute_file(path)
    try:
        scenarios = gather(module)
    except UserError as error:
        raise UserError(f"{path}: {error}") from error
    if not scenarios:
        raise UserError(f"{path} has no scenario; decorate a function with @scenario or @fault_round")
    return {name: replace(scenario, file=path) for name, scenario in scenarios.items()}


def known_rounds(file: Path | None) -> dict[str, Round]:
    """Return the built-in rounds and those of the user's file, which may replace them. Raises as `load` does."""
    if not file:
        return dict(ROUNDS)
    own = {name: scenario for name, scenario in load(file).items() if isinstance(scenario, Round)}
    if not own:
        raise UserError(f"{file} has no round; decorate a function with @fault_round from bench.api")
    return ROUNDS | own


def check_unsupported(system: SystemDefinition) -> None:
    """Raise UserError if the description's `unsupported` has a name that is no capability, round or circumstance."""
    families = (round_.family for round_ in ROUNDS.values())
    system.check_unsupported(dict.fromkeys((*CAPABILITIES, *FUNCTIONS, *families, *ROUNDS, *CIRCUMSTANCES)))
