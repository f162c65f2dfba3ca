"""The page of `bench.api`, from its signatures and docstrings.

Defaults and the docstrings of fields are read from the source, because Python keeps only their values.
"""

import ast
import enum
import functools
import inspect
import itertools
import re
from collections.abc import Iterator, Mapping
from types import ModuleType
from typing import Any, NamedTuple

from bench import api
from bench.checkers.linearizability import models
from bench.cluster.client import Client
from bench.cluster.network import Network
from bench.core.operations import Request
from bench.workloads.key_value.requests import Freshness
from faults import links
from faults.kinds import Fault
from tools.references import markdown

INTRODUCTION = """# Python API

Import everything from `raft_bench.api`. Other modules may change without notice. A pytest test often needs no import,
because the fixture `cluster` is a [`Cluster`](#cluster). [The guide to pytest](../guides/pytest.md) has examples.

Names that few tests need have only their summary here. `help()` and your editor show the rest, and all types."""

UNEXPORTED = {"Client": Client, "Fault": Fault, "Freshness": Freshness, "Network": Network}
"""Classes that users meet without importing them."""
OBJECTS: dict[str, Any] = {name: getattr(api, name) for name in api.__all__} | UNEXPORTED
CONSTANTS = {"CLIENT": links, "ILLEGAL": models}
"""The module that defines each exported constant."""


def _subclasses(base: type) -> list[str]:
    return [name for name in api.__all__ if inspect.isclass(OBJECTS[name]) and issubclass(OBJECTS[name], base)]


SECTIONS = {
    "Controlling a cluster": ["Cluster", "Network", "Client", "Process", "NodeStatus", "Rate"],
    "Rounds and settings": [
        "Settings",
        "NodeSettings",
        "fault_round",
        "RoundContext",
        "Load",
        "Sides",
        "PlannedRound",
        "StoredViolation",
        "FailureSignature",
        "Precondition",
    ],
    "Faults": ["Fault", *_subclasses(Fault), "Damage", "Trigger", "FileSyscall"],
    "Links": ["Link", "LinkProxy", "CLIENT", "Mode", "peer_links", "cuts"],
    "Requests and their results": [*_subclasses(Request), "Freshness", "Operation", "Outcome", "Access"],
    "Your own checks": ["Evidence", "CheckResult", "Verdict", "linearizable_as", "ILLEGAL"],
    "Errors": _subclasses(Exception),
}
GIVEN = {"Cluster", "Network", "Client", "Process", "RoundContext", "Load", "Fault", *SECTIONS["Errors"]}
GIVEN |= {"NodeStatus", "Sides", "FileSyscall", "Operation", "Evidence"}
"""Classes whose instances come from the bench, so their constructors are left out."""
SUMMARIZED = {
    *SECTIONS["Errors"],
    *_subclasses(Request),
    "Load",
    "cuts",
    "PlannedRound",
    "StoredViolation",
    "FailureSignature",
    "Precondition",
    "FileSyscall",
    "Rate",
    "Toxic",
    "linearizable_as",
    "Cluster.watch_files",
    "Cluster.new_write",
    "Cluster.writes_condition",
    "Cluster.wait_until_deposed",
    "Cluster.read_back",
    "Cluster.recover",
    "Cluster.resolve",
    "Cluster.send",
    "Cluster.wait_until_converged",
    "Cluster.clock_offset",
    "Cluster.process",
    "Cluster.record",
    "Cluster.run_clients",
    "Cluster.share_keys",
    "Cluster.wait_until_dropped",
    "Network.proxies",
    "RoundContext.choose_leader",
    "RoundContext.continue_without",
    "RoundContext.divide",
    "RoundContext.wait_for_service",
    "RoundContext.run_schedule",
    "RoundContext.wait_until_given_up",
    "RoundContext.let_lead",
}
"""Names that few tests need, or that a guide explains. They and their methods get only a signature and a summary."""
EXPLAINED_ELSEWHERE = {
    "Verdict": "results.md",
    "Outcome": "contract.md#every-workload",
    "Mode": "faults.md#links",
    "Damage": "faults.md#disks",
}
"""For each enum whose members another page explains, that page."""
FOR_THE_BENCH = {
    "Cluster.wait_under_load",
    "Cluster.wait_past_deadline",
    "Link.renamed",
    "Rate.wait_s",
    "Trigger.matches",
    "Settings.deadline_s",
    "Settings.wait_factor",
    "Settings.with_disk",
    "Settings.with_timeout_scale",
    "NodeSettings.timings",
    "Evidence.derive",
    "Evidence.until",
    "Evidence.expected",
    "Evidence.restart_s",
    "CheckResult.named",
    "NodeStatus.inferred",
    "NodeStatus.unknown_leader",
    "NodeStatus.has_log",
    "Operation.merged_attempts",
    "Operation.is_final",
}
"""Public methods and fields that only the bench uses."""
MAIN_FIELDS = {
    "CheckResult": ("check", "verdict", "reason", "at_s", "details"),
    "NodeSettings": ("heartbeat_timeout_s", "election_timeout_s", "snapshot_threshold", "trailing_logs"),
}
"""For a class with many fields, those that tests usually set."""
LINK_FIELDS = ("sources", "targets", "both_ways", "links")
"""The fields that all link faults have. Only the signature of `Cut` lists them."""
SHORT_FAULTS = set(_subclasses(Fault)) - {"Cut"}
"""The faults that get only a summary and their own fields, because docs/reference/faults.md has their details."""
SECTION_INTRODUCTIONS = {
    "Faults": "[Faults](faults.md) has the details. In a link fault, `...` stands for the arguments that choose the "
    "links of a [`Cut`](#cut)."
}


class Field(NamedTuple):
    """A field or a constant, as its source declares it."""

    type: str
    default: str
    docstring: str


def page() -> str:
    missing = set(OBJECTS).difference(*SECTIONS.values())
    assert not missing, f"add {missing} to SECTIONS"
    blocks = [INTRODUCTION]
    for title, names in SECTIONS.items():
        blocks.append(f"## {title}")
        blocks.append(markdown.wrap(SECTION_INTRODUCTIONS.get(title, "")))
        for name in names:
            blocks.append(f"### {_heading(name)}")
            blocks.extend(_describe(name, OBJECTS[name]))
    return markdown.join(blocks)


def _describe(name: str, member: Any) -> Iterator[str]:
    if name in CONSTANTS:
        yield _text(_fields_in(_parse(CONSTANTS[name]))[name].docstring, name)
    elif inspect.ismodule(member):
        yield _text(inspect.getdoc(member) or "", name)
        yield from _functions(name, _public_functions(_parse(member)))
    elif not inspect.isclass(member):
        function = _definitions(_parse(inspect.getmodule(member)))[name]
        assert isinstance(function, ast.FunctionDef)
        yield _entry(_signature(function), _text(ast.get_docstring(function) or "", name))
    elif issubclass(member, enum.Enum):
        yield from _enum(name, member)
    else:
        yield from _class(name, member)


def _enum(name: str, kind: type[enum.Enum]) -> Iterator[str]:
    docstring = inspect.getdoc(kind) or ""
    if name in EXPLAINED_ELSEWHERE:
        names = ", ".join(f"`{member.name}`" for member in kind)
        summary = _text(docstring.partition("\n\n")[0], name)
        yield markdown.wrap(f"{summary} Its [members]({EXPLAINED_ELSEWHERE[name]}) are {names}.")
        return
    members = _fields_in(_class_definition(kind))
    yield _text(docstring, name)
    yield markdown.bullets(_field(member.name, members[member.name].docstring, name) for member in kind)


def _class(name: str, kind: type) -> Iterator[str]:
    docstring = inspect.getdoc(kind) or ""
    if name in SHORT_FAULTS:
        docstring = docstring.partition("\n\n")[0]
    fields = _public_fields(kind)
    text = _text(docstring, name)
    yield text if name in GIVEN else _entry(_constructor(kind, fields), text)

    attributes = {key: field.docstring for key, field in fields.items() if field.docstring or name in GIVEN}
    methods = []
    for function in _public_methods(kind):
        if _is_decorated(function, "property"):
            attributes[function.name] = ast.get_docstring(function) or ""
        else:
            methods.append(function)
    if name not in SUMMARIZED:
        for_users = [key for key in attributes if f"{name}.{key}" not in FOR_THE_BENCH]
        yield markdown.bullets(_field(key, attributes[key], name) for key in for_users)
    yield from _functions(name, methods)


def _public_methods(kind: type) -> list[ast.FunctionDef]:
    """Return the methods and properties, inherited ones included. Those of faults and requests are for the bench."""
    if issubclass(kind, Fault | Request):
        return []
    inherited = [method for base in _own_bases(kind) for method in _public_functions(_class_definition(base))]
    return list({method.name: method for method in inherited}.values())  # An override replaces the method of its base.


def _own_bases(kind: type) -> list[type]:
    """Return the class and those of its bases that this repository defines, the most general first."""
    return [base for base in reversed(kind.__mro__) if base.__module__.startswith(("bench.", "faults."))]


def _public_fields(kind: type) -> dict[str, Field]:
    """Return the fields of the instances, inherited ones included."""
    fields = {}
    for base in _own_bases(kind):
        if kind is not Fault and base in (*Fault.__mro__, Request):  # All faults or all requests have these.
            continue
        for name, field in _fields_in(_class_definition(base)).items():
            if field.type and "ClassVar" not in field.type and not name.startswith("_"):
                fields[name] = field
    return {name: fields[name] for name in MAIN_FIELDS.get(kind.__name__, fields)}


def _field(name: str, docstring: str, owner: str) -> str:
    return f"`{name}`: {_text(docstring, owner)}" if docstring else f"`{name}`"


def _public_functions(parent: ast.ClassDef | ast.Module) -> list[ast.FunctionDef]:
    functions = [node for node in _definitions(parent).values() if isinstance(node, ast.FunctionDef)]
    return [node for node in functions if ast.get_docstring(node) and not node.name.startswith("_")]


def _is_decorated(function: ast.FunctionDef, suffix: str) -> bool:
    return any(_source(decorator).endswith(suffix) for decorator in function.decorator_list)


def _functions(owner: str, functions: list[ast.FunctionDef]) -> Iterator[str]:
    for function in functions:
        name = f"{owner}.{function.name}"
        if name not in FOR_THE_BENCH:
            yield _entry(f"{owner}.{_signature(function)}", _text(ast.get_docstring(function) or "", name))


def _entry(signature: str, text: str) -> str:
    """Return the text with the signature in front of its first paragraph."""
    summary, _, rest = text.partition("\n\n")
    return markdown.join([markdown.wrap(f"**`{signature}`**: {summary}"), rest])


def _signature(function: ast.FunctionDef) -> str:
    arguments = function.args
    missing = [None] * (len(arguments.args) - len(arguments.defaults))
    positional = zip(arguments.args, [*missing, *arguments.defaults], strict=True)
    parameters = [_argument(argument, default) for argument, default in positional if argument.arg != "self"]
    if arguments.vararg:
        parameters.append(f"*{arguments.vararg.arg}")
    elif arguments.kwonlyargs:
        parameters.append("*")
    parameters.extend(map(_argument, arguments.kwonlyargs, arguments.kw_defaults))
    if arguments.kwarg:
        parameters.append(f"**{arguments.kwarg.arg}")
    return f"{function.name}({', '.join(parameters)})"


def _constructor(kind: type, fields: Mapping[str, Field]) -> str:
    parameters: list[str] = []
    hidden = LINK_FIELDS if kind.__name__ in SHORT_FAULTS else ()
    for name, parameter in inspect.signature(kind).parameters.items():
        if name not in fields:
            continue
        if parameter.kind is parameter.KEYWORD_ONLY and "*" not in parameters:
            parameters.append("*")
        default = fields[name].default
        if default.startswith("field("):
            default = _source(ast.Constant(parameter.default))
        if name not in hidden:
            parameters.append(_parameter(name, default))
        elif "..." not in parameters:
            parameters.append("...")
    if kind.__name__ in MAIN_FIELDS:
        parameters.append("...")
    return f"{kind.__name__}({', '.join(parameters)})"


def _argument(argument: ast.arg, default: ast.expr | None) -> str:
    return _parameter(argument.arg, _source(default))


def _parameter(name: str, default: str) -> str:
    return f"{name}={default}" if default else name


def _text(docstring: str, name: str) -> str:
    """Return the docstring of `name` as Markdown, with links to the classes of this page and to the documents."""
    owner = name.partition(".")[0]

    def link_class(match: re.Match[str]) -> str:
        target = match[1].partition(".")[0]
        if target not in OBJECTS or target == owner:
            return match[0]
        return f"[{match[0]}](#{markdown.anchor(_heading(target))})"

    convert = markdown.summary if {name, owner} & SUMMARIZED else markdown.from_docstring
    parts = convert(docstring).split("```")
    for number in range(0, len(parts), 2):
        linked = re.sub(r"`([A-Z][\w.]*)`", link_class, parts[number])
        parts[number] = re.sub(r"docs/([\w/-]+/([\w-]+)\.md)", r"[\2](../\1)", linked)
    return "```".join(parts)


def _heading(name: str) -> str:
    """Return the heading of a name. Anchors ignore case, so `CLIENT` needs one that differs from `Client`."""
    return f"{name} (constant)" if name in CONSTANTS else name


def _source(node: ast.expr | None) -> str:
    return "" if node is None else ast.unparse(node).replace("'", '"')


@functools.cache
def _parse(module: ModuleType) -> ast.Module:
    return ast.parse(inspect.getsource(module))


def _class_definition(kind: type) -> ast.ClassDef:
    definition = _definitions(_parse(inspect.getmodule(kind)))[kind.__name__]
    assert isinstance(definition, ast.ClassDef)
    return definition


def _definitions(parent: ast.ClassDef | ast.Module) -> dict[str, ast.FunctionDef | ast.ClassDef]:
    """Return the functions and classes by name. An implementation replaces its overloads."""
    return {node.name: node for node in parent.body if isinstance(node, ast.FunctionDef | ast.ClassDef)}


def _fields_in(parent: ast.ClassDef | ast.Module) -> dict[str, Field]:
    fields = {}
    for node, following in itertools.zip_longest(parent.body, parent.body[1:]):
        docstring = ""
        if isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant):
            docstring = inspect.cleandoc(str(following.value.value))
        if isinstance(node, ast.AnnAssign):
            fields[_source(node.target)] = Field(_source(node.annotation), _source(node.value), docstring)
        elif isinstance(node, ast.Assign):
            fields[_source(node.targets[0])] = Field("", _source(node.value), docstring)
    return fields
