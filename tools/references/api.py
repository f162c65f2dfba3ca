"""The page of `bench.api`, from its signatures and docstrings.

Types, defaults and the docstrings of fields are read from the source, because Python keeps only their values.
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

```python
from raft_bench.api import SlowDisk


def test_a_slow_leader_still_commits(cluster):
    with cluster.inject(SlowDisk("leader", latency_ms=100)):
        cluster.put("price", "12")
```

Import everything from `raft_bench.api`. Other modules may change without notice. A pytest test often needs no import,
because the fixture `cluster` is a [`Cluster`](#cluster). [The guide to pytest](../guides/pytest.md) has more
examples."""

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
FOR_THE_BENCH = {"Link.renamed", "Rate.wait_s"}
"""Public methods that only the bench calls."""
LINE_WIDTH = 80


class Field(NamedTuple):
    """A field or a constant, as its source declares it."""

    type: str
    default: str
    docstring: str


def page() -> str:
    missing = set(OBJECTS).difference(*SECTIONS.values())
    assert not missing, f"add {missing} to SECTIONS"
    rows = [(title, ", ".join(map(_link, names))) for title, names in SECTIONS.items()]
    blocks = [INTRODUCTION, markdown.table(("purpose", "names"), rows)]
    for title, names in SECTIONS.items():
        blocks.append(f"## {title}")
        for name in names:
            blocks.append(f"### {_heading(name)}")
            blocks.extend(_describe(name, OBJECTS[name]))
    return markdown.join(blocks)


def _describe(name: str, member: Any) -> Iterator[str]:
    if name in CONSTANTS:
        yield _text(_fields_in(_parse(CONSTANTS[name]))[name].docstring, name)
    elif inspect.isclass(member):
        yield from _class(name, member)
    elif inspect.ismodule(member):
        yield _text(inspect.getdoc(member) or "", name)
        yield from _functions(name, _public_functions(_parse(member)))
    else:
        module = inspect.getmodule(member)
        yield from _function(_definitions(_parse(module))[name], name)


def _class(name: str, kind: type) -> Iterator[str]:
    docstring = _text(inspect.getdoc(kind) or "", name)
    if issubclass(kind, enum.Enum):
        members = _fields_in(_class_definition(kind))
        yield docstring
        yield markdown.bullets(_field(f"{name}.{member.name}", members[member.name], name) for member in kind)
        return
    fields = _public_fields(kind)
    if name not in GIVEN:
        yield markdown.code(_constructor(kind, fields), "python")
    yield docstring
    listed = [_field(key, field, name) for key, field in fields.items() if field.docstring or name in GIVEN]
    if issubclass(kind, Fault | Request):  # Their methods are for the bench.
        yield markdown.bullets(listed)
        return
    inherited = [method for base in _own_bases(kind) for method in _public_functions(_class_definition(base))]
    methods = {method.name: method for method in inherited}.values()  # An override replaces the method of its base.
    properties = [_property(method, name) for method in methods if _is_decorated(method, "property")]
    yield markdown.bullets([*listed, *properties])
    yield from _functions(name, [method for method in methods if not _is_decorated(method, "property")])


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
    return fields


def _field(name: str, field: Field, owner: str) -> str:
    kind = f" (`{field.type}`)" if field.type else ""
    text = f": {_text(field.docstring, owner)}" if field.docstring else ""
    return f"`{name}`{kind}{text}"


def _public_functions(parent: ast.ClassDef | ast.Module) -> list[ast.FunctionDef]:
    functions = [node for node in _definitions(parent).values() if isinstance(node, ast.FunctionDef)]
    return [node for node in functions if ast.get_docstring(node) and not node.name.startswith("_")]


def _is_decorated(function: ast.FunctionDef, suffix: str) -> bool:
    return any(_source(decorator).endswith(suffix) for decorator in function.decorator_list)


def _property(function: ast.FunctionDef, owner: str) -> str:
    field = Field(_source(function.returns), "", ast.get_docstring(function) or "")
    return _field(function.name, field, owner)


def _functions(owner: str, functions: list[ast.FunctionDef]) -> Iterator[str]:
    """Yield a section for each method or function, after an index if there are many."""
    functions = [function for function in functions if f"{owner}.{function.name}" not in FOR_THE_BENCH]
    if len(functions) > 5:
        names = sorted(function.name for function in functions)
        yield markdown.wrap("Index: " + ", ".join(_link(f"{owner}.{name}", name) for name in names))
    for function in functions:
        yield f"#### {owner}.{function.name}"
        yield from _function(function, owner)


def _function(function: ast.FunctionDef | ast.ClassDef, owner: str) -> Iterator[str]:
    assert isinstance(function, ast.FunctionDef)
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
    returns = _source(function.returns)
    if _is_decorated(function, "contextmanager"):
        returns = returns.replace("Iterator", "ContextManager")
    yield markdown.code(f"def {_call(function.name, parameters, f' -> {returns}')}", "python")
    yield _text(ast.get_docstring(function) or "", owner)


def _constructor(kind: type, fields: Mapping[str, Field]) -> str:
    parameters: list[str] = []
    for name, parameter in inspect.signature(kind).parameters.items():
        if name not in fields:
            continue
        if parameter.kind is parameter.KEYWORD_ONLY and "*" not in parameters:
            parameters.append("*")
        default = fields[name].default
        if default.startswith("field("):
            default = _source(ast.Constant(parameter.default))
        parameters.append(_parameter(name, fields[name].type, default))
    return f"class {_call(kind.__name__, parameters)}"


def _argument(argument: ast.arg, default: ast.expr | None) -> str:
    return _parameter(argument.arg, _source(argument.annotation), _source(default))


def _parameter(name: str, kind: str, default: str) -> str:
    return f"{name}: {kind} = {default}" if default else f"{name}: {kind}"


def _call(name: str, parameters: list[str], suffix: str = "") -> str:
    line = f"{name}({', '.join(parameters)}){suffix}"
    if len(line) <= LINE_WIDTH:
        return line
    return "\n".join([f"{name}(", *(f"    {parameter}," for parameter in parameters), f"){suffix}"])


def _text(docstring: str, owner: str) -> str:
    """Return a docstring as Markdown, with links to the other names of this page and to the documents."""

    def link_name(match: re.Match[str]) -> str:
        name = match[1]
        first, _, method = name.partition(".")
        is_listed = first in OBJECTS and (not method or inspect.isfunction(getattr(OBJECTS[first], method, None)))
        return _link(name) if is_listed and name != owner else match[0]

    parts = markdown.from_docstring(docstring).split("```")
    for number in range(0, len(parts), 2):
        linked = re.sub(r"`([A-Z][\w.]*)`", link_name, parts[number])
        parts[number] = re.sub(r"docs/([\w/-]+/([\w-]+)\.md)", r"[\2](../\1)", linked)
    return "```".join(parts)


def _link(name: str, label: str = "") -> str:
    return f"[`{label or name}`](#{markdown.anchor(_heading(name))})"


def _heading(name: str) -> str:
    """Return the heading of a name. Anchors ignore case, so `CLIENT` needs one that differs from `Client`."""
    return f"{name} (constant)" if name in CONSTANTS else name


def _source(node: ast.expr | None) -> str:
    """Return a type or a value as text, without the constraints of `Annotated`."""
    if node is None:
        return ""
    text = ast.unparse(node).replace("'", '"').replace("AbstractContextManager", "ContextManager")
    return re.sub(r"Annotated\[(.*?), msgspec\.Meta\([^)]*\)\]", r"\1", text)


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
