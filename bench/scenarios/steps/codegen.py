"""Generation of a pytest file from steps. No I/O.

A stored run is untrusted input, so its strings appear in the source only as literals or sanitized comments.
"""

import ast
import json
import math
import re
import textwrap
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import cast

import msgspec

from bench import api
from bench.core import steps
from bench.core.case import PlannedRound, Rounds, changed_fields
from bench.core.history import as_declared
from bench.core.operations import Request
from bench.core.schedule import Schedule
from bench.core.steps import NODE_FIELD, Step
from bench.core.violation import FailureSignature, StoredViolation
from bench.core.workload import Rate
from bench.scenarios.steps.calls import MethodCall, call_of
from bench.workloads import request_types
from bench.workloads.key_value.requests import Freshness, Get, WriteRequest
from faults import cuts
from faults.errors import printable
from faults.kinds import Fault, NodeFault
from faults.links import CLIENT, Link

WIDTH = 120
INDENT = "    "
MAX_NAME_CHARS = 60
MAX_FILLER_CHARS = 60
"""A longer value of one repeated character is written as a product, such as ``"." * 5000``."""


def write_test(
    statements: Sequence[str],
    *,
    name: str,
    about: Sequence[str],
    marker: Mapping[str, object],
    fixture: str = "cluster",
) -> str:
    """Return the source of a pytest file with one test, `name`, whose body is `statements`.

    `about` has the paragraphs of the test's docstring, and `marker` the arguments of ``pytest.mark.cluster``.
    """
    body = "\n".join([_docstring(about), *statements])
    identifier = re.sub("[^a-z0-9]+", "_", name.lower()).strip("_")[:MAX_NAME_CHARS]
    decorator = f"@{_long_call('pytest.mark.cluster', WIDTH - 1, **marker)}"
    test = "\n".join([decorator, f"def test_{identifier}({fixture}):", textwrap.indent(body, INDENT), ""])
    imported = sorted(_names_in(test, ast.Load).intersection(api.__all__) - _names_in(test, ast.Store))
    imports = f"\nfrom raft_bench.api import {', '.join(imported)}\n" if imported else ""
    return f"import pytest\n{imports}\n\n{test}"


def write_rounds(body: Rounds, violation: StoredViolation | None, file: str | None) -> list[str]:
    """Return the source of a `run_rounds` call that replays the rounds in `body` to reproduce `violation`.

    `file` is the path of the user-defined rounds, if there are any.
    """
    rounds = [_call("PlannedRound", planned.name, **_choices(planned)) for planned in body.rounds]
    options = {"repeat": body.repeat, "left_out": body.left_out or None, "file": file}
    return _fixture_call("run_rounds", violation, *rounds, **changed_fields(body.load), **options)


def write_attempts(statements: Sequence[str], violation: StoredViolation | None) -> list[str]:
    """Return the source of a function with these statements, and of the `run_steps` call that repeats it."""
    body = textwrap.indent("\n".join(statements or ["pass"]), INDENT)
    return ["", "def steps(cluster):", body, "", *_fixture_call("run_steps", violation, _Code("steps"))]


def write_schedule(schedule: Schedule, violation: StoredViolation | None) -> list[str]:
    """Return the source of a `run_steps` call that runs the schedule."""
    fields = json.loads(msgspec.json.encode(schedule))
    faults = [f"{INDENT}{_literal(fault)}," for fault in fields.get("faults", ())]
    assignments = ["faults = [", *faults, "]", f"schedule = {_literal(fields | {'faults': _Code('faults')})}"]
    return [*assignments, *_fixture_call("run_steps", violation, _Code("schedule"))]


def _fixture_call(
    fixture: str, violation: StoredViolation | None, /, *arguments: object, **keywords: object
) -> list[str]:
    lines = []
    if violation:
        fields = changed_fields(violation) | dict.fromkeys(["reason", "cause_hash", "causes"])  # Of no use to a test.
        lines.append(f"violation = {_long_call('StoredViolation', 0, **fields)}")
        keywords["violation"] = _Code("violation")
    return [*lines, _long_call(fixture, WIDTH - len(INDENT), *arguments, **keywords)]


def _choices(planned: PlannedRound) -> dict[str, object]:
    return {"seed": planned.seed, "point": planned.point or None, "modifier": planned.modifier or None}


def write_steps(all_steps: Sequence[Step], nodes: int, *, asserts: bool = False) -> list[str]:
    """Return the source lines of a test body that performs the steps on a cluster of size `nodes`.

    With `asserts`, the test also asserts the results that any correct system must return.
    """
    writer = _Writer(nodes, asserts=asserts)
    for step in all_steps:
        writer.add(step)
    return writer.lines()


class _Code(str):
    """A string of Python source, which the generated test contains verbatim instead of quoted."""


@dataclass
class _Statement:
    code: str
    variable: str = ""
    """The name for its value, which is assigned only if a later statement uses it."""
    comment: str = ""


@dataclass
class _Write:
    value: str | None
    step: steps.Send
    statement: _Statement

    @property
    def is_certain(self) -> bool:
        return self.step.how == "until a leader serves it"


class _Writer:
    """A builder that turns steps into the source lines of a test body. `nodes` is the cluster size."""

    def __init__(self, nodes: int, *, asserts: bool) -> None:
        self._nodes = nodes
        self._asserts = asserts
        self._statements: list[_Statement] = []
        self._aliases: set[str] = set()
        self._outside = {CLIENT}
        """The endpoints that are not nodes."""
        self._writes: dict[str, list[_Write]] = defaultdict(list)
        self._named_writes = 0

    def add(self, step: Step) -> None:
        match step:
            case steps.AwaitLeader() | steps.PickFollower():
                self._aliases.add(step.part)
            case steps.StartClients():
                self._asserts = False  # They may write any key.
            case steps.Spawn(name, command):
                self._asserts = False
                self._outside.add(name)
                step = msgspec.structs.replace(step, command=tuple(map(self._spawn_argument, command)))
        call = call_of(step, self._endpoint)
        if isinstance(step, steps.Send):
            self._add_request(step, self._code_of(call))
        elif isinstance(step, steps.Spawn) and step.status is not None:
            self._add(f"assert {self._code_of(call)} == {step.status}")
        elif isinstance(step, steps.Wait) and step.shortened_from_s:
            self._add(self._code_of(call), comment=f"recorded: {step.shortened_from_s:g} s")
        else:
            self._add(self._code_of(call), call.variable)

    def lines(self) -> list[str]:
        used: set[str] = set()
        lines = []
        for statement in reversed(self._statements):
            line = statement.code
            if statement.variable in used:
                line = f"{statement.variable} = {line}"
            elif line.startswith("cluster.others("):
                continue
            used |= _names_in(statement.code, ast.Load)
            if statement.comment:
                line += f"  # {printable(statement.comment)}"
            lines.append(line)
        return lines[::-1]

    def _add(self, code: str, variable: str = "", comment: str = "") -> _Statement:
        self._statements.append(_Statement(code, variable, comment))
        return self._statements[-1]

    def _endpoint(self, name: str) -> str:
        """Return `name` as a variable if it is a node alias such as ``old_leader``, or else as a plain string."""
        return _Code(name) if name in self._aliases else name

    def _spawn_argument(self, word: str) -> str:
        """Return a command-line argument, as an f-string if it names a node by alias, as in ``{client:leader}``."""
        template = ""
        position = 0
        for field in NODE_FIELD.finditer(word):
            if field["node"] in self._aliases:
                template += _doubled_braces(word[position : field.start("node")]) + "{" + field["node"] + "}"
                position = field.end("node")
        return _Code("f" + _literal(template + _doubled_braces(word[position:]))) if template else word

    def _code_of(self, call: MethodCall) -> str:
        owner = self._code_of(call.on) if isinstance(call.on, MethodCall) else call.on
        if call.method == "__getitem__":
            return f"{owner}[{_literal(*call.arguments)}]"
        keywords = {name: self._argument(value) for name, value in call.keywords.items()}
        return _call(f"{owner}.{call.method}", *map(self._argument, call.arguments), **keywords)

    def _argument(self, value: object) -> object:
        """Return the source code of an argument that is no plain literal, such as a fault. Return others unchanged."""
        match value:
            case MethodCall():
                return _Code(f"lambda: {self._code_of(value)}")
            case Fault():
                return self._fault(value)
            case Rate(rate_per_s=rate_per_s):
                return _call("Rate", rate_per_s=rate_per_s)
            case type():
                return _Code(value.__name__)
            case (Link(), *_):
                return self._links(cast("Sequence[Link]", value))
        return value

    def _fault(self, fault: Fault) -> _Code:
        fields = {name: self._argument(value) for name, value in changed_fields(fault).items()}
        for name in fields.keys() & fault.NAMES:
            named = getattr(fault, name)
            fields[name] = self._endpoint(named) if isinstance(named, str) else list(map(self._endpoint, named))
        if fault.on and fault.on.node:
            fields["on"] = _call("Trigger", **(changed_fields(fault.on) | {"node": self._endpoint(fault.on.node)}))
        nodes = [fields.pop(name) for name in fault.NAMES] if isinstance(fault, NodeFault) else []
        return _call(type(fault).__name__, *nodes, **fields)

    def _links(self, links: Sequence[Link]) -> _Code:
        links = [link.renamed(self._endpoint) for link in links]
        if set(links) != {Link(link.target, link.source) for link in links}:
            return _Code(_literal([_call("Link", *link) for link in links]))
        endpoints = list(dict.fromkeys(link.source for link in links))
        if self._outside.intersection(endpoints):
            far = [endpoint for endpoint in endpoints if Link(endpoints[0], endpoint) in links]
            near = [endpoint for endpoint in endpoints if endpoint not in far]
            if len(links) > 2 and set(links) == cuts.split(near, far):
                return _call("cuts.split", *sorted((near, far), key=len))
        elif len(links) == self._nodes * (self._nodes - 1):
            return _Code("peer_links(cluster.nodes)")
        return _Code(" | ".join(_call("cuts.between", *link) for link in links if link.source > link.target))

    # Requests

    def _add_request(self, step: steps.Send, code: str) -> None:
        request = as_declared(step.request, request_types())
        comment = f"recorded: {step.seen}" if step.seen else ""
        if isinstance(request, WriteRequest):
            statement = self._add(code, comment="" if step.how == "until a leader serves it" else comment)
            for item in request.items:
                self._writes[item.key].append(_Write(item.value, step, statement))
        elif due := self._expected_write(step, request):
            self._add_assertion(step, code, due, comment)
        else:
            self._add(code, comment=comment)

    def _expected_write(self, step: steps.Send, read: Request) -> _Write | None:
        """Return the write whose value a correct system must return for `read`, or None if nothing can be asserted."""
        is_linearizable = isinstance(read, Get) and read.freshness is not Freshness.STALE
        if not (self._asserts and is_linearizable and self._writes[read.objects[0]]):
            return None
        *earlier, last = self._writes[read.objects[0]]
        # A write without a response can take effect at any later time.
        may_return = any(not write.is_certain and write.value != last.value for write in earlier)
        if not last.step.was_served:  # The checks of the history cover that read.
            return None
        return None if may_return or "in the background" in (step.how, last.step.how) else last

    def _add_assertion(self, step: steps.Send, read: str, due: _Write, comment: str) -> None:
        conditions = []
        if not due.is_certain:
            if not due.statement.variable:
                self._named_writes += 1
                due.statement.variable = "write" if self._named_writes == 1 else f"write_{self._named_writes}"
            conditions.append(f"{due.statement.variable}.ok")
        if step.how == "once":
            self._add(read, "read", comment)
            conditions.append("read.ok")
            value = "read.value"
        else:
            self._add(read, "value", comment)
            value = "value"
        assertion = f"assert {value} {'is' if due.value is None else '=='} {_literal(due.value)}"
        self._add(f"if {' and '.join(conditions)}:\n{INDENT}{assertion}" if conditions else assertion)


# Python's syntax


def _call(function: str, /, *arguments: object, **keywords: object) -> _Code:
    return _Code(_long_call(function, math.inf, *arguments, **keywords))


def _long_call(function: str, width: float, /, *arguments: object, **keywords: object) -> str:
    """Return the source of a call, with one line per argument if it exceeds `width`. Omits keywords that are None."""
    items = list(map(_literal, arguments))
    items += [f"{name}={_literal(value)}" for name, value in keywords.items() if value is not None]
    code = f"{function}({', '.join(items)})"
    if len(code) <= width:
        return code
    return "".join([f"{function}(\n", *(f"{INDENT}{item},\n" for item in items), ")"])


def _literal(value: object) -> str:
    match value:
        case _Code():
            return value
        case str() if len(value) > MAX_FILLER_CHARS and len(set(value)) == 1:
            return f"{_literal(value[0])} * {len(value)}"
        case str():
            quoted = repr(str(value))
            return quoted if '"' in value else f'"{quoted[1:-1]}"'
        case float() if value.is_integer():
            return str(int(value))
        case FailureSignature():
            return _call("FailureSignature", **{name: field for name, field in value._asdict().items() if field})
        case tuple() | list():
            return f"[{', '.join(map(_literal, value))}]"
        case dict():
            items = (f"{_literal(key)}: {_literal(item)}" for key, item in value.items())
            return "{" + ", ".join(items) + "}"
        case msgspec.Struct():
            return _call(type(value).__name__, **changed_fields(value))
    return repr(value)


def _doubled_braces(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")


def _docstring(paragraphs: Sequence[str]) -> str:
    safe = (printable(paragraph).replace("\\", "/").replace('"', "'") for paragraph in paragraphs)
    width = WIDTH - len(f'{INDENT}"""')
    text = "\n\n".join(textwrap.fill(paragraph, width) for paragraph in safe)
    return f'"""{text}\n"""'


def _names_in(source: str, use: type[ast.Load | ast.Store]) -> set[str]:
    return {node.id for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Name) and isinstance(node.ctx, use)}
