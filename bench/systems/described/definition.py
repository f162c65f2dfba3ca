"""A description together with its client file and release."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path

from msgspec.structs import asdict, replace

from bench.systems.described.functions import ClientFile
from bench.systems.described.http import templates_of
from bench.systems.described.releases import Release
from bench.systems.described.schema import ACTIONS, GUARANTEES, Action, Description, locate
from bench.systems.described.status import NUMBERS
from bench.systems.described.templates import fields_in, fill
from bench.workloads import FUNCTIONS, VARIANTS, WORKLOADS
from faults.errors import UserError


class Definition:
    """The keys, functions and actions that the user has defined, and their positions for error messages."""

    def __init__(self, description: Description, source: Path, variants: Sequence[str]) -> None:
        self.description = description
        self._source = source
        self.folder = source.parent if source.is_file() else source
        self.release = Release(description, self.folder, variants)
        self.guarantees = dict(self._read_guarantees())

    def _read_guarantees(self) -> Iterator[tuple[str, str]]:
        for key, values in GUARANTEES.items():
            template = getattr(self.description, key)
            value = fill(template, self.release.fields).replace(" ", "-")
            if not value:
                continue
            if value not in values:
                raise self.error_at(key, f"there is no {key} {value!r}; there are {', '.join(values)}")
            yield key, value

    @cached_property
    def client(self) -> ClientFile | None:
        """The client file. It is loaded on demand, so that reading a stored run executes no code."""
        description = self.description
        if not description.client:
            return None
        if not (self.folder / description.client).is_file():
            raise self.error_at("client", f"there is no file {self.folder / description.client}")
        client = ClientFile(self.folder / description.client, description.requires)
        for name in self._required_functions(client):
            if name not in client.functions:
                raise self.error_at("client", f"{description.client} has no function {name}; define it in that file")
        return client

    def _required_functions(self, client: ClientFile) -> list[str]:
        """Return `connect`, the functions that the closest workload lacks, and those that actions refer to."""
        required = ["connect"]
        if not client.workload:
            served = {*client.functions, *templates_of(self.description)}
            required += [name for name in _functions_of_closest_workload(served) if name not in served]
        for name, action in self.description.actions.items():
            if not action.path and not action.command:
                required.append(action.client or name)
        return required

    @cached_property
    def actions(self) -> Mapping[str, Action]:
        """The actions that the client file or the description defines. A table overrides a function of its name."""
        actions = {name: Action(client=name) for name in ACTIONS if name in self.functions and name != "status"}
        for name, table in self.description.actions.items():
            actions[name] = table if table.sources else replace(table, client=name)
        return actions

    @property
    def functions(self) -> Collection[str]:
        return self.client.functions if self.client else ()

    @cached_property
    def covered(self) -> set[str]:
        """The names of all keys that are set, functions and status fields."""
        keys = {key for key, value in asdict(self.description).items() if value}
        functions = set(self.functions) - {*NUMBERS, "role"}
        return keys.union(functions, *(action.paths for action in self.actions.values()))

    @cached_property
    def is_sharded(self) -> bool:
        """Whether the query for the leader takes a key."""
        action = self.actions.get("leader")
        if action is None:
            return False
        if self.client and action.client:
            return self.client.takes(action.client, "key")
        return "key" in fields_in(asdict(action))

    def at(self, key: str, problem: str) -> str:
        """Prefix a problem with the position of the key in the description."""
        if not self._source.is_file():
            return problem
        position = locate(self._source, f"at {key}: {problem}")
        return f"{position}: {problem}"

    def error_at(self, key: str, problem: str) -> UserError:
        return UserError(self.at(key, problem))

    def at_action(self, name: str, problem: str) -> str:
        """Prefix a problem with the position of the table or function, unless it has one."""
        if self.client and problem.startswith(self.client.file.name):
            return problem
        is_function = not getattr(self.description, name, None)
        if self.client and is_function:
            return f"{self.client.locate(name)}: {problem}"
        return self.at(name, problem)


def _functions_of_closest_workload(served: set[str]) -> list[str]:
    """Return the functions of the built-in workload that has the largest share of its functions in `served`."""
    candidates = []
    for workload in (*WORKLOADS.values(), *VARIANTS):
        candidates.append([need for need in workload.needs if need in FUNCTIONS])
    return max(candidates, key=lambda functions: len(served.intersection(functions)) / len(functions))
