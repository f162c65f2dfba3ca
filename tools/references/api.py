"""The page of `bench.api`, from its signatures and docstrings.

It has every public field, and every public method that has a docstring. Defaults and the docstrings of fields are read
from the source, because Python keeps only their values.

Sphinx's autodoc would fill only the built site. In a clone and on GitHub, the page would show just its directives.
"""

import ast
import dataclasses
import enum
import functools
import inspect
import itertools
import re
from collections.abc import Iterable, Iterator
from types import ModuleType
from typing import Any, NamedTuple

import msgspec

from bench import api
from bench.checkers.linearizability import models
from bench.cluster.backend.protocol import ClientGroup, Monitor
from bench.cluster.client import Client, Recorded
from bench.cluster.network import Network
from faults import links
from faults.kinds import Fault, NodeFault
from faults.kinds.links import OnLinks
from faults.links import Address
from tools.references import markdown

INTRODUCTION = """# Python API

Import everything from `raft_bench.api`. Other modules may change without notice. A pytest test often needs no import,
because the fixture `cluster` is a [`Cluster`](#cluster). [The guide to pytest](../guides/pytest.md) has examples.

A few classes are *not exported*, because you meet them only as a result or as a base class."""

UNEXPORTED: list[type] = [
    Address,
    Client,
    ClientGroup,
    Fault,
    Monitor,
    Network,
    NodeFault,
    OnLinks,
    Recorded,
]
"""Classes that users meet without importing them."""
OBJECTS: dict[str, Any] = {name: getattr(api, name) for name in api.__all__}
OBJECTS |= {kind.__name__: kind for kind in UNEXPORTED}
CONSTANTS = {"CLIENT": links, "ILLEGAL": models}
"""The module that defines each exported constant."""
SIGNATURE_WIDTH = 90


def _subclasses(base: type) -> list[str]:
    return [name for name in OBJECTS if inspect.isclass(OBJECTS[name]) and issubclass(OBJECTS[name], base)]


SECTIONS = {
    "Controlling a cluster": [
        "Cluster",
        "Network",
        "Client",
        "ClientGroup",
        "Process",
        "Monitor",
        "NodeStatus",
        "Rate",
    ],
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
        "Causes",
    ],
    "Faults": ["Fault", *sorted(set(_subclasses(Fault)) - {"Fault"}), "Damage", "Trigger", "FileSyscall"],
    "Links": ["Link", "LinkProxy", "Address", "CLIENT", "Mode", "peer_links", "cuts"],
    "Requests and their results": [
        *_subclasses(api.Request),
        "Freshness",
        "Operation",
        "Outcome",
        "Access",
        "Recorded",
    ],
    "Your own checks": ["Evidence", "CheckResult", "Verdict", "linearizable_as", "ILLEGAL", *_subclasses(api.Record)],
    "Errors": _subclasses(Exception),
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
        yield _signature(function)
        yield _text(ast.get_docstring(function) or "", name)
    else:
        yield from _class(name, member)


def _class(name: str, kind: type) -> Iterator[str]:
    """Yield a class and its members. Those that it inherits from another class of the page appear only there."""
    parent = next((base for base in kind.__mro__[1:] if base in OBJECTS.values()), object)
    bases = [base for base in _own_bases(kind) if base not in parent.__mro__]
    if kind in UNEXPORTED:
        yield "Not exported."
    elif dataclasses.is_dataclass(kind) or issubclass(kind, msgspec.Struct | tuple):
        yield _constructor(kind)
    yield _text(inspect.getdoc(kind) or "", name)
    if parent is not object:
        yield _text(f"A subclass of `{parent.__name__}`.", name)

    fields = _fields_in(_class_definition(kind)) if issubclass(kind, enum.Enum) else _public_fields(bases)
    functions = {function.name: function for base in bases for function in _public_functions(_class_definition(base))}
    methods = []
    for function in functions.values():
        if _is_decorated(function, "property"):
            fields[function.name] = Field(_source(function.returns), "", ast.get_docstring(function) or "")
        else:
            methods.append(function)
    yield markdown.bullets(_field(key, field, name) for key, field in fields.items())
    yield from _functions(name, methods)


def _own_bases(kind: type) -> list[type]:
    """Return the class and those of its bases that this repository defines, the most general first."""
    return [base for base in reversed(kind.__mro__) if base.__module__.startswith(("bench.", "faults."))]


def _public_fields(classes: Iterable[type]) -> dict[str, Field]:
    """Return the fields that these classes declare for their instances."""
    fields = {}
    for kind in classes:
        for name, field in _fields_in(_class_definition(kind)).items():
            if field.type and "ClassVar" not in field.type and not name.startswith("_"):
                fields[name] = field
    return fields


def _field(name: str, field: Field, owner: str) -> str:
    title = f"`{name}: {field.type}`" if field.type else f"`{name} = {field.default}`"
    return f"{title}: {_text(field.docstring, owner)}" if field.docstring else title


def _public_functions(parent: ast.ClassDef | ast.Module) -> list[ast.FunctionDef]:
    functions = [node for node in _definitions(parent).values() if isinstance(node, ast.FunctionDef)]
    return [node for node in functions if ast.get_docstring(node) and not node.name.startswith("_")]


def _is_decorated(function: ast.FunctionDef, suffix: str) -> bool:
    return any(_source(decorator).endswith(suffix) for decorator in function.decorator_list)


def _functions(owner: str, functions: list[ast.FunctionDef]) -> Iterator[str]:
    for function in functions:
        name = f"{owner}.{function.name}"
        yield f"#### {name}"
        yield _signature(function)
        yield _text(ast.get_docstring(function) or "", name)


def _signature(function: ast.FunctionDef) -> str:
    arguments = function.args
    missing = [None] * (len(arguments.args) - len(arguments.defaults))
    positional = zip(arguments.args, [*missing, *arguments.defaults], strict=True)
    parameters = [_argument(argument, default) for argument, default in positional if argument.arg != "self"]
    if arguments.vararg:
        parameters.append(f"*{_argument(arguments.vararg, None)}")
    elif arguments.kwonlyargs:
        parameters.append("*")
    parameters.extend(map(_argument, arguments.kwonlyargs, arguments.kw_defaults))
    if arguments.kwarg:
        parameters.append(f"**{_argument(arguments.kwarg, None)}")
    result = _source(function.returns)
    if result.startswith("Iterator[") and _is_decorated(function, "contextmanager"):
        result = result.replace("Iterator", "AbstractContextManager", 1)
    return _call(function.name, parameters, f" -> {result}")


def _constructor(kind: type) -> str:
    fields = _public_fields(_own_bases(kind))
    parameters: list[str] = []
    for name, parameter in inspect.signature(kind).parameters.items():
        if name not in fields:
            continue
        if parameter.kind is parameter.KEYWORD_ONLY and "*" not in parameters:
            parameters.append("*")
        parameters.append(_parameter(name, fields[name].type, fields[name].default))
    return _call(kind.__name__, parameters)


def _call(name: str, parameters: list[str], suffix: str = "") -> str:
    """Return a signature as a code block, with a line for each parameter if it is long."""
    text = f"{name}({', '.join(parameters)}){suffix}"
    if len(text) > SIGNATURE_WIDTH:
        lines = "".join(f"    {parameter},\n" for parameter in parameters)
        text = f"{name}(\n{lines}){suffix}"
    return markdown.code(text, "python")


def _argument(argument: ast.arg, default: ast.expr | None) -> str:
    return _parameter(argument.arg, _source(argument.annotation), _source(default))


def _parameter(name: str, annotation: str, default: str) -> str:
    return f"{name}: {annotation} = {default}" if default else f"{name}: {annotation}"


def _default(value: ast.expr | None) -> str:
    """Return the source of a field's default, without any `field(...)` around it."""
    match value:
        case ast.Call(keywords=[ast.keyword("default", default), *_]):
            return _source(default)
        case ast.Call(keywords=[ast.keyword("default_factory", factory), *_]):
            return f"{_source(factory)}()"
    return _source(value)


def _text(docstring: str, name: str) -> str:
    """Return the docstring of `name` as Markdown, with links to the classes of this page and to the documents."""
    owner = name.partition(".")[0]

    def link_class(match: re.Match[str]) -> str:
        target = match[1].partition(".")[0]
        if target not in OBJECTS or target == owner:
            return match[0]
        return f"[{match[0]}](#{markdown.anchor(_heading(target))})"

    parts = markdown.from_docstring(docstring).split("```")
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
            fields[_source(node.target)] = Field(_source(node.annotation), _default(node.value), docstring)
        elif isinstance(node, ast.Assign):
            fields[_source(node.targets[0])] = Field("", _source(node.value), docstring)
    return fields
