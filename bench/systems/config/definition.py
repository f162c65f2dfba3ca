"""A system config together with its client file and release, and the capabilities that follow from them."""

import ast
import os
import re
import shlex
import shutil
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from pathlib import Path
from urllib.parse import unquote

from msgspec.structs import asdict, replace

from bench.core.capabilities import NEEDS_INTERCEPTOR, STOPS
from bench.core.case import Plan, Timings
from bench.core.workload import Workload
from bench.systems.config import reading
from bench.systems.config.functions import ClientFile
from bench.systems.config.releases import Release, search_path
from bench.systems.config.schema import (
    ACTIONS,
    GUARANTEES,
    NUMBERS,
    QUERIES,
    WITHOUT_LOCAL_READS,
    NodeAction,
    SystemConfig,
)
from bench.systems.config.secrets import secrets_of
from bench.systems.config.spelling import JOINT, check_spelling
from bench.systems.config.templates import fields_in, fill, settings_fields
from bench.systems.files import with_referenced_files
from bench.systems.protocol import MissingCapability, NodePlan, SystemDefinition
from bench.systems.spec import COMMAND, NAMES, NODE_ARGUMENTS, NODE_CONFIG, SHIPPED, WORKLOAD_OPTION, SystemSpec
from bench.workloads import FUNCTIONS, VARIANTS, WORKLOADS, default_workload, served_workloads, supported_workloads
from faults.errors import UserError
from faults.install.download import version_numbers
from faults.install.go_build import ReportStep
from faults.links import Address
from faults.phrases import listed
from faults.processes.syscall_probe import why_unavailable

LAUNCHER = re.compile(r"(ba|da|z)?sh|env|python[\d.]*|java|node|ruby|perl|erl|dotnet")
"""Shells and interpreters. Finding one does not prove that the system is installed."""
SEPARATORS = re.compile(r"""[\s:;,="'`()]+""")
"""The characters that may surround a path in an argument or a shell script, as in ``-cp a.jar:b.jar``."""
NEEDS_ONE_SHARD = ("one_leader", "identical_nodes", "terms", "applied_index", "damaged_file", "local_reads")
NEEDED_ACTIONS = {
    "join": ("adding nodes", ["join", "members", "leader"]),
    "leave": ("removing nodes", ["leave", "members", "leader"]),
    "transfer": ("leadership transfer", ["transfer", "leader"]),
}
"""For each capability, its name in messages and the actions that it needs."""
NEEDED_KEYS = {
    "leader": ("finding the leader", ["leader"], "add [leader], or leader() in a client file"),
    "members": ("the members", ["members"], "add [members] or a function members"),
    "terms": ("terms", ["term"], "add term to [leader]"),
    "applied_index": (
        "the applied index",
        ["last_index", "commit_index", "applied_index", "get_all"],
        "add the three indexes to [status], and a function get_all",
    ),
    "snapshot_index": ("the snapshot index", ["snapshot_index"], "add snapshot_index to [status]"),
    "perform": (
        "admin operations, such as a compaction",
        ["operations"],
        "add [operations.NAME] for an admin action",
    ),
    "snapshot": ("taking snapshots", ["snapshot"], "add [snapshot] or a function snapshot"),
    "prometheus": ("Konsul's metrics, which the alerts need", ["konsul_metrics"], ""),
    "lost_files": ("data files", ["data_files"], "add data_files"),
}
"""For each capability, its name in messages, the keys, functions or status fields that it needs, and the advice."""


class Definition(SystemDefinition):
    """A third-party system as defined by its system config and client file.

    `source` is a TOML file, or the working folder of a `--command`. `variants` are the parts after "@" in its name.
    Raises UserError for an unknown option or value, or an invalid claim, such as a misspelt `consistency`.
    """

    def __init__(self, name: str, config: SystemConfig, source: Path, variants: Sequence[str] = ()) -> None:
        super().__init__(name)
        config = config.with_additions(_option_values(variants, NODE_ARGUMENTS), _option_values(variants, NODE_CONFIG))
        self.has_config_lines = bool(_option_values(variants, NODE_CONFIG))
        self.roles = config.node_roles
        self.without_clients = config.without_clients
        self.excluded_replicas = config.excluded_replicas
        self.secrets = secrets_of(SystemSpec.parse(name), config)
        self.helper_ports = config.helper_ports
        self.operations = list(config.operations)
        self.udp_ports = config.udp_ports
        self.fixed_ports = config.fixed_ports
        self.timeout_scale = config.timeout_scale
        self.log_patterns = config.log
        self.expected = config.expected
        self.forgets_after_s = config.forgets_after
        self.max_value_bytes = config.max_value_bytes
        self.nodes = len(self.roles) or config.nodes
        self.is_one_server = config.is_one_server
        self.http_scheme = "" if config.put is None else config.scheme
        self.checksummed_files = config.checksummed_files
        self.joins_before_start = config.join_arguments is not None
        self.config = config
        self._source = source
        self.folder = source.parent if source.is_file() else source
        self._loaded = {source: _content(source)}
        """The content that the system config and the client file had when they were loaded."""
        picked = _option_values(variants, WORKLOAD_OPTION)
        self._workload_name = picked[-1] if picked else None
        of_release = [word for word in variants if not word.startswith((WORKLOAD_OPTION, NODE_ARGUMENTS, NODE_CONFIG))]
        self.release = Release(config, self.folder, of_release)
        self._refuse_unlisted_values()
        self.guarantees = dict(self._read_guarantees())
        if self.folder in SHIPPED.values():  # Its `expected` is not the user's to complete.
            self.guarantees["by_design"] = "nothing-else"

    def config_advice(self, change: str) -> str:
        if change and self.folder in SHIPPED.values():
            return f'{change} (in your own config, with extends = "{self.folder.name}")'
        return change

    def has_changed(self) -> bool:
        return any(_content(file) != content for file, content in list(self._loaded.items()))

    def _refuse_unlisted_values(self) -> None:
        """Raise UserError if an option's default, or its value in the system's name, is not among its `choices`.

        This is no part of reading the config, because an export reads the config of a stored run, which may have had
        any value.
        """
        for option, values in self.config.choices.items():
            default = self.config.options[option]
            for value in (default, self.release.fields[option]):
                if not values or value in values:
                    continue
                problem = f"the option {option} has no value {value!r}; use one of {', '.join(values)}"
                if self.config.extends and self.folder not in SHIPPED.values():  # The list may be inherited.
                    problem += f", or set choices.{option} to a list that has it"
                raise self.error_at(f"options.{option}", problem) if value == default else UserError(problem)

    def _read_guarantees(self) -> Iterator[tuple[str, str]]:
        for key, values in GUARANTEES.items():
            template = getattr(self.config, key)
            value = fill(template, self.release.fields).replace(" ", "-")
            if not value:
                continue
            if value not in values:
                raise self.error_at(key, f"there is no {key} {value!r}; there are {', '.join(values)}")
            yield key, value

    @cached_property
    def client(self) -> ClientFile | None:
        """The client file, or None. It is loaded on demand, so that reading a stored run executes no code."""
        config = self.config
        if not config.client:
            return None
        file = self.folder / config.client
        if not file.is_file():
            raise self.error_at("client", f"there is no file {file}")
        self._loaded[file] = _content(file)
        try:
            client = ClientFile(file, config.requires)
        except UserError as error:  # A machine that lacks the library often lacks the programs too.
            further = [part for part in (self._why_not_installed() or "").split("; ") if part not in str(error)]
            raise UserError("; ".join((str(error), *further))) from None
        for name in self._required_functions(client):
            if name not in client.functions:
                raise self.error_at("client", f"{config.client} has no function {name}; define it in that file")
        self._refuse_ignored_functions(client)
        return client

    def _refuse_ignored_functions(self, client: ClientFile) -> None:
        """Raise UserError for a function such as `status` or `term` that nothing would call."""
        candidates = client.functions.keys() & {"status", *NUMBERS}
        if not candidates:
            return
        tables = {**self.config.actions, **self.config.operations}
        used = {table.client or name for name, table in tables.items()}
        for node in ast.walk(ast.parse(client.file.read_bytes())):
            if isinstance(node, ast.Name):
                used.add(node.id)
            elif client.workload and isinstance(node, ast.Constant) and isinstance(node.value, str):
                used.add(node.value)  # A generator names its functions in strings.
        if ignored := candidates - used:
            name = min(ignored)
            field = "leader" if name == "status" else name
            advice = f'add [status] with {field} = "PATH", a JSON path in the result of a function status'
            raise UserError(f"{client.locate(name)}: nothing calls the function {name}; {advice}, or remove it")

    def _required_functions(self, client: ClientFile) -> list[str]:
        """Return the functions that the client file must define for connecting, node actions and its workload."""
        required = ["connect"]
        served = {*client.functions, *self.config.http_requests}
        has_views = not {*client.functions, *self.config.actions}.isdisjoint(QUERIES)
        is_without_data = has_views and served.isdisjoint(FUNCTIONS)
        if not client.workload and not is_without_data:
            required += [name for name in _functions_of_closest_workload(served) if name not in served]
        for name, action in self.config.actions.items():
            if not action.path and not action.command:
                required.append(action.client or name)
        return required

    @cached_property
    def actions(self) -> Mapping[str, NodeAction]:
        """The node actions (such as `join`) by name. A TOML table overrides a client function of the same name."""
        actions = {name: NodeAction(client=name) for name in ACTIONS if name in self.functions and name != "status"}
        for name, table in self.config.actions.items():
            actions[name] = table if table.sources else replace(table, client=name)
        return actions

    @property
    def functions(self) -> Collection[str]:
        return self.client.functions if self.client else ()

    @cached_property
    def defined_names(self) -> set[str]:
        """The names of everything the user has defined: config keys, client functions and status fields."""
        keys = {key for key, value in asdict(self.config).items() if value}
        functions = set(self.functions) - {*NUMBERS, "role"}
        return keys.union(functions, *(action.paths for action in self.actions.values()))

    @cached_property
    def is_sharded(self) -> bool:
        """Whether each shard has its own leader, which the system config shows by passing a key to `leader`."""
        action = self.actions.get("leader")
        if action is None:
            return False
        if self.client and action.client:
            return "key" in self.client.parameters[action.client]
        return "key" in fields_in(asdict(action))

    @cached_property
    def has_local_read(self) -> bool:
        """Whether the system config has a read that should return a node's own copy, and not the leader's."""
        if "get_all" in self.functions or self.guarantees.get("served_by") == "own-copy":
            return True
        if self.config.get:
            return bool(self.config.get.local_path)
        return bool(self.client and "get" in self.functions and not self.client.ignores_argument("get", 2))

    @property
    def local_read_advice(self) -> str:
        if self.config.get:
            path, _, _ = self.config.get.path.partition("?")
            return f'name a read of the node\'s own copy in [get], such as local_path = "{path}?stale"'
        return (
            "let get(db, key, linearizable) begin with a line such as `if not linearizable: return db.read_local(key)`"
        )

    @cached_property
    def possible_workloads(self) -> dict[str, Workload]:
        return served_workloads(partial(find_missing_capability, self))

    @cached_property
    def chosen_workload(self) -> Workload | None:
        own = self.client.workload if self.client else None
        if self._workload_name is None:
            return own
        known = {own.name: own} if own else {}
        known |= self.possible_workloads
        if self._workload_name not in known:
            kind = self.name.partition("@")[0]
            choices = ", ".join(known) or "none"
            raise UserError(f"{kind} has no workload {self._workload_name!r}; its functions allow {choices}")
        return known[self._workload_name]

    def missing_capability(self, need: str) -> MissingCapability | None:
        if need == "workload":
            if supported_workloads(self):
                return None
            return find_missing_capability(self, "put") or find_missing_capability(self, "get")
        if need == "single_writes":
            workload = default_workload(self)
            if workload.write is None:
                return MissingCapability(f"the workload {workload.name} has no single writes")
            return self.missing_capability("workload")
        if self._workload_name and need in FUNCTIONS:
            chosen = self.chosen_workload
            if chosen and need not in chosen.needs:
                return MissingCapability(f"the workload {chosen.name} does not use {need}")
        return find_missing_capability(self, need)

    def uses_setting(self, setting: str) -> bool:
        names: Sequence[str] = (setting,)
        if setting in Timings._fields:
            names = (*Timings._fields, "heartbeat")  # The heartbeat has fields in milliseconds too.
        client_source = self.client.file.read_text(errors="replace") if self.client else ""
        return any(f"settings.{name}" in f"{self.config}{client_source}" for name in names)

    def check_unsupported(self, known: Collection[str]) -> None:
        of_replicas = {f"{WITHOUT_LOCAL_READS}{name}" for name in self.excluded_replicas}
        if unknown := set(self.config.unsupported) - set(known) - of_replicas:
            problem = f"there is no capability or round {min(unknown)!r}; there are {', '.join(known)}"
            raise self.error_at("unsupported", problem)

    def check_size(self, size: int) -> None:
        if self.roles and size != len(self.roles):
            problem = f"the roles have {len(self.roles)} nodes, not {size}; use that number"
            raise self.error_at("roles", problem)
        if size < self.nodes:
            problem = f"the cluster needs at least {self.nodes} nodes, not {size}; use more"
            raise self.error_at("nodes", problem)
        if size > 1 and not self.config.peer_ports and not self.why_nothing_to_check():
            advice = 'use one node, or mark a port as "peers" or "clients and peers"'
            raise self.error_at("ports", f"{size} nodes cannot form a cluster: no port is for peers; {advice}")

    def ports_of(self, node: str) -> tuple[str, Sequence[str]]:
        config = self.config.for_node(node)
        ports = dict.fromkeys((config.first_port_for("peers"), *config.ports))
        return config.first_port_for("clients"), [name for name in ports if name not in self.helper_ports]

    def client_ports(self, node: str) -> Sequence[str]:
        return [name for name, use in self.config.for_node(node).ports.items() if "clients" in use]

    def guarded_ports(self, node: NodePlan) -> Collection[Address] | None:
        chosen = self.config.owner_only
        if isinstance(chosen, bool):
            return None if chosen else ()
        return None if node.role in chosen else [address for name, address in node.ports.items() if name in chosen]

    def kept_entries(self) -> int:
        kept = self.config.keeps_entries
        if isinstance(kept, int):
            return kept
        version = f"{self.find_version()}."
        return next((count for series, count in kept.items() if version.startswith(f"{series}.")), 0)

    def compacts_after(self, cluster: Plan) -> int | None:
        writes = fill(str(self.config.compacts_after), self.release.fields | settings_fields(cluster.settings))
        if writes and not writes.isdecimal():
            raise self.error_at("compacts_after", f"{writes!r} is not a number of writes")
        return int(writes) if writes else None

    # Programs

    def commands_of(self, node: str) -> list[str]:
        return self.config.for_node(node).commands if self.roles else self.release.commands

    def fetch(self, progress: ReportStep, *, or_tested: bool = False) -> None:
        """Install a version such as etcd@3.5.2. Raises UserError if a program, library or seccomp is missing."""
        reason = why_unavailable()
        if reason is not None:
            raise UserError(f"a third-party system runs only if its system calls can be intercepted: {reason}")
        _ = self.chosen_workload  # Loads the client file, which imports its libraries.
        if self.guarantees.get("member_lists") == "leader" and self.why_unsupported("leader"):
            raise self.error_at("member_lists", "no node reports the leader; add [leader], or remove this key")
        self.release.install(progress, or_tested=or_tested)
        if problem := self._why_not_installed():
            raise UserError(problem)

    def _why_not_installed(self) -> str | None:
        """Return the missing programs and how to get them, or None."""
        problems, advice = self.release.problems(SystemSpec.parse(self.name).source)
        if not problems:
            return None
        first_key = next(iter(problems))
        return self.at(first_key, f"{', and '.join(problems.values())}; {advice}".rstrip("; "))

    def installation(self, progress: ReportStep) -> tuple[str, bool]:
        self.fetch(progress)
        if self.config.refuses_root and os.geteuid() == 0:
            raise self.error_at("refuses_root", "this system does not work as root; run the bench as another user")
        found, is_checked = self._found_programs()
        oldest = self.config.oldest_version
        if not oldest:
            return found, is_checked
        version = self.find_version()
        if not version_numbers(version):
            return f"not checked: its version is unknown, and must be {oldest} or newer; {found}", False
        if (*version_numbers(version), 0, 0) < version_numbers(oldest)[:2]:
            problem = f"version {version} is too old: this system config is untested before {oldest}; use a newer one"
            raise self.error_at("oldest_version", problem)
        return f"{found}, version {version}", is_checked

    def _found_programs(self) -> tuple[str, bool]:
        if self.config.probe:
            return "found by the system config's probe", True
        programs = dict.fromkeys(self.release.programs())
        if programs and not any(LAUNCHER.fullmatch(Path(program).name) for program in programs):
            return ", ".join(programs), True
        return (
            "not checked: the command does not name the system's own program; add `probe` to the system config",
            False,
        )

    def find_version(self) -> str:
        return self.release.find_version()

    def files(self) -> Iterator[Path]:
        commands = [command for node in self.roles for command in self.commands_of(node)] or self.release.commands
        words = [word for command in (*commands, *self.config.helpers) for word in shlex.split(command)]
        programs = self._files_among(words)
        for script in [program for program in programs if program.suffix == ".sh"]:
            programs += self._files_among([script.read_text(errors="replace")])
        if base := self.config.extends:
            programs.append(SHIPPED[base] / "system.toml")
        for file in filter(Path.is_file, (self._source, self.folder / self.config.client, *programs)):
            yield from with_referenced_files(file)

    def _files_among(self, texts: Iterable[str]) -> list[Path]:
        """Return the readable files that words in `texts` name: as a path, a Python module or a program on PATH."""
        paths = []
        for text in texts:
            filled = re.sub(r"\{(\w+)\}", lambda field: self.release.fields.get(field[1], ""), text)
            for word in (filled, *SEPARATORS.split(filled)):
                paths += [self.folder / word, self.folder / f"{word}.py"]
                if program := shutil.which(word, path=search_path(self.release.fields)):
                    paths.append(Path(program))
        return [path for path in paths if os.path.isfile(path) and os.access(path, os.R_OK)]  # noqa: PTH113

    # Positions for error messages

    def at(self, key: str, problem: str) -> str:
        """Return `problem` prefixed with the file and line of `key`, or unchanged for a system from `--command`."""
        if not self._source.is_file():
            return problem
        position = reading.locate(self._source, f"at {key}: {problem}")
        return f"{position}: {problem}"

    def error_at(self, key: str, problem: str) -> UserError:
        return UserError(self.at(key, problem))

    def at_action(self, name: str, problem: str) -> str:
        """Prefix `problem` with the file and line that define the action `name`, unless it already has a location."""
        if self.client and problem.startswith(self.client.file.name):
            return problem
        is_function = not getattr(self.config, name, None)
        if self.client and is_function:
            return f"{self.client.locate(name)}: {problem}"
        return self.at(name, problem)


def load(version: SystemSpec) -> Definition:
    """Load one version of a system from its TOML file or its `--command`. Raises UserError if unknown or invalid."""
    (variants,) = version.variants
    if version.source == COMMAND:
        inline = reading.decode_inline(*variants)
        return Definition(str(version), inline, Path(inline.folder))
    file = version.config_file
    if JOINT.search(version.source) and not (file and file.exists()):
        right = JOINT.sub("@", str(version))
        raise UserError(f"there is no system {str(version)!r}: an option follows after @; write {right}")
    if file and os.path.isfile(file.parent):  # noqa: PTH113  Path.is_file raises for a name that is too long.
        raise UserError(f"{file.parent} is not a system config; name a *.toml file, or a folder with a system.toml")
    if file:
        config = reading.read(file)
        check_spelling(version, config.options)
        return Definition(str(version), config, file, variants)
    raise UserError(f"there is no system {str(version)!r}; use {', '.join(NAMES)}, a *.toml file, or a folder")


def _option_values(variants: Sequence[str], prefix: str) -> list[str]:
    return [unquote(variant.removeprefix(prefix)) for variant in variants if variant.startswith(prefix)]


def _content(file: Path) -> bytes | None:
    return file.read_bytes() if file.is_file() else None


def _functions_of_closest_workload(served: set[str]) -> list[str]:
    """Guess from the functions in `served` which built-in workload the user means, and return all that it needs."""
    candidates = []
    for workload in (*WORKLOADS.values(), *VARIANTS):
        candidates.append([need for need in workload.needs if need in FUNCTIONS])
    return max(candidates, key=lambda functions: len(served.intersection(functions)) / len(functions))


# Capabilities


def find_missing_capability(definition: Definition, need: str) -> MissingCapability | None:
    """Return why the system lacks the capability `need`, or None if it has it. Loads the client file only if needed."""
    if need in definition.config.unsupported:
        return MissingCapability(f"the system config lists {need} as unsupported")
    if need in NEEDS_ONE_SHARD and definition.is_sharded:
        return MissingCapability("the system has a leader per shard")
    if need == "self_bootstrap" and definition.defined_names & {"init", "roles"}:
        return MissingCapability("the system config has `init` or roles, whose setup may need a healthy network")
    if need == "drops_peers" and not _may_drop_peers(definition):
        change = definition.config_advice("add [members] and forgets_after = SECONDS")
        return MissingCapability(f"if nodes evict an unreachable peer, {change}")
    for capabilities, reason in ruled_out(definition.config, definition.guarantees):
        if need in capabilities:
            return MissingCapability(reason)
    return _find_omission(definition, need)


def ruled_out(config: SystemConfig, guarantees: Mapping[str, str]) -> Iterator[tuple[Collection[str], str]]:
    """Yield each group of capabilities that the system's design rules out, with the reason."""
    if config.client or config.put or config.actions or config.ready:
        yield ["bootstrap_faults"], "the bench must set up this system before the first fault"
    if guarantees.get("consistency") == "eventual":
        yield ["linearizable_writes", "strong_consistency"], 'the system config has consistency = "eventual"'
    elif guarantees.get("consistency") == "linearizable-writes":
        yield ["strong_consistency"], 'the system config has consistency = "linearizable-writes"'
    else:
        yield ["eventual_consistency"], 'the system config lacks consistency = "eventual"'
    if guarantees.get("leaders") != "one-at-a-time":
        yield ["lease"], 'the system config lacks leaders = "one-at-a-time"'
    if not config.udp_ports:
        yield ["packet_loss"], 'no port is for datagrams; if nodes send any, mark it "peers over udp" in [ports]'
    if config.roles:
        yield ["identical_nodes", "join", "leave"], "the system config has roles"
    if any(role.count < 3 for role in config.roles.values()):
        yield ["damaged_file"], "a role with fewer than three nodes has no minority"
    if config.join_arguments is not None:
        yield ["running_spares"], "a node cannot run before it is a member"
    if "restart" in config.unsupported:
        need_restart = {*NEEDS_INTERCEPTOR, *STOPS, "upgrades"} - {"kill"}  # A killed node can stay down.
        yield need_restart, "the system config lists restart as unsupported"
    if "leader" in config.unsupported:
        yield ["terms", "join", "leave", "transfer", "local_reads"], "the system config lists leader as unsupported"
    yield ["traces"], "it writes no trace, so only black-box checks apply"
    yield ["seeded_bugs"], "only the bundled node has seeded bugs"
    yield ["deduplication"], "the system config does not cover idempotent retries"


def _find_omission(definition: Definition, need: str) -> MissingCapability | None:
    """Return what to add to the system config or client file for the capability `need`, or None if nothing."""
    if need in FUNCTIONS and need not in definition.config.http_requests and need not in definition.functions:
        table = f"[{need}] for HTTP, or " if hasattr(SystemConfig, need) else ""
        return _not_covered(definition, need, f"add {table}a function {need} in a client file")
    if need == "local_reads" and not definition.has_local_read:
        return _not_covered(definition, "a read of a node's own copy", definition.local_read_advice)
    if need in NEEDED_KEYS:
        subject, keys, change = NEEDED_KEYS[need]
        if not definition.defined_names.issuperset(keys):
            alternative = ', or unsupported = ["leader"] if there is none' if need == "leader" else ""
            return _not_covered(definition, subject, change, alternative)
    if need in NEEDED_ACTIONS:
        subject, actions = NEEDED_ACTIONS[need]
        if missing := [action for action in actions if action not in definition.defined_names]:
            functions = f"the functions {listed(missing)}" if len(missing) > 1 else f"a function {missing[0]}"
            tables = listed([f"[{action}]" for action in missing])
            return _not_covered(definition, subject, f"add {tables}, or {functions}")
    return None


def _not_covered(definition: Definition, subject: str, change: str, alternative: str = "") -> MissingCapability:
    reason = f"the system config does not cover {subject}"
    if change:
        reason += f"; {definition.config_advice(change + alternative)}"
    return MissingCapability(reason, definition.config_advice(change))


def _may_drop_peers(definition: Definition) -> bool:
    """Guess whether nodes remove unreachable peers from their member lists, as gossip-based systems do."""
    if definition.config.forgets_after:
        return bool(definition.defined_names & {"members", "leader"})
    has_workload = bool(definition.defined_names.intersection((*FUNCTIONS, "generator")))
    return "members" in definition.defined_names and not (has_workload and "leader" in definition.defined_names)
