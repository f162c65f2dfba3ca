"""Steps as the source of a pytest file. No I/O.

A run may come from somebody else, so every text of it reaches the source as a literal or as a printable comment.
"""

import ast
import re
import textwrap
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgspec

from bench import api
from bench.by_hand.parts import renamed
from bench.by_hand.player import RETRIED
from bench.core import steps
from bench.core.history import as_declared
from bench.core.operations import Request
from bench.core.steps import NODE_FIELD, Step
from bench.workloads import request_types
from bench.workloads.key_value.requests import Delete, Freshness, Get, Put
from faults import cuts
from faults.errors import printable
from faults.kinds import AnyFault, Crash, Cut, NodeFault, Pause, PowerLoss, Shutdown
from faults.kinds.links import OnLinks
from faults.links import CLIENT, Link

WIDTH = 120
INDENT = "    "
VERBS = {Crash: "kill", Shutdown: "shut_down", Pause: "pause", PowerLoss: "power_off"}


def write_test(
    all_steps: Sequence[Step],
    *,
    name: str,
    about: Sequence[str],
    marker: Mapping[str, object],
    nodes: int,
    asserts: bool,
) -> str:
    """Return a file with the test `name`, whose docstring has the paragraphs `about`.

    `marker` has the arguments for its cluster of `nodes`. With `asserts`, a fresh read must return the last write.
    """
    body = "\n".join([_docstring(about), *write_steps(all_steps, nodes, asserts=asserts)])
    identifier = re.sub("[^a-z0-9]+", "_", name.lower()).strip("_")
    decorator = _call("pytest.mark.cluster", **marker)
    test = f"@{decorator}\ndef test_{identifier}(cluster):\n{textwrap.indent(body, INDENT)}\n"
    imported = sorted(_names_in(test, ast.Load).intersection(api.__all__) - _names_in(test, ast.Store))
    imports = f"\nfrom bench.api import {', '.join(imported)}\n" if imported else ""
    return f"import pytest\n{imports}\n\n{test}"


def write_steps(all_steps: Sequence[Step], nodes: int, *, asserts: bool = False) -> list[str]:
    """Return the statements of the test's body."""
    writer = _Writer(nodes, asserts=asserts)
    for step in all_steps:
        writer.add(step)
    return writer.lines()


class _Code(str):
    """An expression, which is written without quotes."""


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
    """The body of a test on a cluster of this many `nodes`."""

    def __init__(self, nodes: int, *, asserts: bool) -> None:
        self._nodes = nodes
        self._asserts = asserts
        self._statements: list[_Statement] = []
        self._parts: set[str] = set()
        self._outside = {CLIENT}
        """The parties that are no nodes."""
        self._writes: dict[str, list[_Write]] = defaultdict(list)
        self._named_writes = 0

    def add(self, step: Step) -> None:
        if not isinstance(step, steps.Inject | steps.Administer):  # A fault or a request keeps only plain strings.
            step = renamed(step, self._party)
        match step:
            case steps.Send():
                self._add_request(step)
            case steps.AwaitLeader() | steps.PickFollower():
                self._parts.add(step.part)
                self._add(self._code_of(step), step.part)
            case steps.StartClients():
                self._asserts = False  # They may write any key.
                self._add(self._code_of(step), "load")
            case steps.Spawn(name):
                self._asserts = False
                self._outside.add(name)
                self._add(self._code_of(step))
            case steps.Wait(shortened_from_s=pause_s) if pause_s:
                self._add(self._code_of(step), comment=f"by hand: {pause_s:g} s")
            case _:
                self._add(self._code_of(step))

    def lines(self) -> list[str]:
        used = _names_in("\n".join(statement.code for statement in self._statements), ast.Load)
        lines = []
        for statement in self._statements:
            line = statement.code
            if statement.variable in used:
                line = f"{statement.variable} = {line}"
            elif line.startswith("cluster.others("):
                continue
            if statement.comment:
                line += f"  # {printable(statement.comment)}"
            lines.append(line)
        return lines

    def _add(self, code: str, variable: str = "", comment: str = "") -> _Statement:
        self._statements.append(_Statement(code, variable, comment))
        return self._statements[-1]

    def _party(self, name: str) -> str:
        """Return the variable for a part, or else the name."""
        return _Code(name) if name in self._parts else name

    def _word(self, word: str) -> str:
        """Return a word of a command. If it has the address of a part, it becomes an f-string."""
        template = ""
        position = 0
        for field in NODE_FIELD.finditer(word):
            if field["node"] in self._parts:
                template += _doubled_braces(word[position : field.start("node")]) + "{" + field["node"] + "}"
                position = field.end("node")
        return _Code("f" + _literal(template + _doubled_braces(word[position:]))) if template else word

    def _code_of(self, step: Step) -> str:
        match step:
            case steps.Inject(fault):
                return self._injection(fault)
            case steps.Heal(node, _, "Pause") if node:
                return _call("cluster.resume", node)
            case steps.Heal(node, _, only) if node:
                return _call("cluster.heal", node, only=only and _Code(only))
            case steps.Heal(_, (), only):
                return _call("cluster.heal", only=only and _Code(only))
            case steps.Heal(_, links, only):
                return _call("cluster.network.heal", links=self._links(links), only=only and _Code(only))
            case steps.Restart(node, wipe, older, without):
                return _call("cluster.restart", node, wipe=wipe or None, older=older or None, without=without or None)
            case steps.SetVersion(node, system):
                return _call("cluster.set_version", node, system)
            case steps.CopyDisk(node):
                return _call("cluster.copy_disk", node)
            case steps.Administer(_, request, True) if request.function in RETRIED:
                return _call(f"cluster.{RETRIED[request.function].__name__}", self._party(request.arguments[0]))
            case steps.Administer(node, request):
                client = _call("cluster.client", self._party(node))
                return _call(f"{client}.{request.function}", *map(self._party, filter(None, request.arguments)))
            case steps.Spawn(name, command, folder):
                words = list(map(self._word, command))
                return _call("cluster.spawn", name, words, folder=None if folder == "." else folder)
            case steps.StartClients(workload, clients, rate_per_s):
                rate = _call("Rate", rate_per_s=rate_per_s)
                return _call("cluster.start_clients", workload, clients=clients, rate=rate)
            case steps.StopClients():
                return "load.stop()"
            case steps.AwaitLeader(_, other_than, None):
                return _call("cluster.wait_for_leader", other_than=other_than)
            case steps.AwaitLeader(_, other_than, for_s):
                return _call("cluster.wait_for_leader", other_than=other_than, may_stay=True, timeout_s=for_s)
            case steps.PickFollower(_, taken):
                return f"{_call('cluster.others', *taken)}[0]"
            case steps.AwaitStepDown(node):
                return _call("cluster.wait_until_deposed", node)
            case steps.AwaitCatchUp(node):
                condition = _Code(f"lambda: {_call('cluster.caught_up', node)}")
                return _call("cluster.wait_until", condition, f"{node} has caught up")
            case steps.AwaitConvergence():
                return "cluster.wait_until_converged()"
            case steps.Wait(seconds):
                return _call("cluster.wait", seconds)
        raise AssertionError(f"no code for {step}")

    # Faults

    def _injection(self, fault: AnyFault) -> str:
        fields = self._fields_of(fault)
        if isinstance(fault, Cut) and fields.keys() <= {"links", "mode", "port"}:
            return _call("cluster.network.cut", fields.pop("links"), **fields)
        if isinstance(fault, Cut) and fields.keys() <= {"sources", "mode", "port"}:
            side = fields["sources"] if len(fault.sources) > 1 else self._party(fault.sources[0])
            return _call("cluster.network.isolate", side, mode=fields.get("mode"), port=fields.get("port"))
        if type(fault) in VERBS and len(fields) == 1:
            return _call(f"cluster.{VERBS[type(fault)]}", *fields.values())
        nodes = [fields.pop(name) for name in fault.NAMES] if isinstance(fault, NodeFault) else []
        return _call("cluster.begin", _call(type(fault).__name__, *nodes, **fields))

    def _fields_of(self, fault: AnyFault) -> dict[str, object]:
        """Return the fields that differ from their defaults, with variables for parts."""
        fields = _changed_fields(fault)
        for name in fields.keys() & fault.NAMES:
            named = getattr(fault, name)
            fields[name] = self._party(named) if isinstance(named, str) else list(map(self._party, named))
        if fault.on and fault.on.node:
            fields["on"] = _call("Trigger", **(_changed_fields(fault.on) | {"node": self._party(fault.on.node)}))
        if isinstance(fault, OnLinks) and fault.links:
            fields["links"] = self._links([link.renamed(self._party) for link in fault.links])
        return fields

    def _links(self, links: Sequence[Link]) -> _Code | None:
        if not links:
            return None
        if set(links) != {Link(link.target, link.source) for link in links}:
            return _Code(_literal([_call("Link", *link) for link in links]))
        parties = list(dict.fromkeys(link.source for link in links))
        if self._outside.intersection(parties):
            far = [party for party in parties if Link(parties[0], party) in links]
            near = [party for party in parties if party not in far]
            if len(links) > 2 and set(links) == cuts.split(near, far):
                return _call("cuts.split", *sorted((near, far), key=len))
        elif len(links) == self._nodes * (self._nodes - 1):
            return _Code("peer_links(cluster.nodes)")
        return _Code(" | ".join(_call("cuts.between", *link) for link in links if link.source > link.target))

    # Requests

    def _add_request(self, step: steps.Send) -> None:
        request = as_declared(step.request, request_types())
        code = _request(step, request)
        comment = f"by hand: {step.seen}"
        if isinstance(request, Put | Delete):
            write = _Write(request.items[0].value, step, self._add(code))
            self._writes[request.key].append(write)
            if not write.is_certain:
                write.statement.comment = comment
        elif due := self._due_write(step, request):
            self._add_assertion(step, code, due, comment)
        else:
            self._add(code, comment=comment)

    def _due_write(self, step: steps.Send, read: Request) -> _Write | None:
        """Return the write whose value any correct system returns for this read, if both succeed."""
        is_fresh = isinstance(read, Get) and read.freshness is not Freshness.STALE
        if not (self._asserts and is_fresh and self._writes[read.objects[0]]):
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


def _request(step: steps.Send, request: Request) -> str:
    client = _call("cluster.client", step.node)
    match request, step.how:
        case Put(key, value), "until a leader serves it":
            return _call("cluster.put", key, value)
        case Get(key), "until a leader serves it":
            return _call("cluster.read_newest", key)
        case _, "in the background":
            return _call("cluster.send", step.node, request)
        case Put(key, value), _:
            return _call(f"{client}.put", key, value)
        case Delete(key, None), _:
            return _call(f"{client}.delete", key)
        case Get(key, Freshness.STALE), _:
            return _call(f"{client}.get", key)
        case Get(key, Freshness.LINEARIZABLE), _:
            return _call(f"{client}.get", key, consistent=True)
    return _call(f"{client}.call", request)


# Python's syntax


def _call(function: str, /, *arguments: object, **keywords: object) -> _Code:
    """Return a call, without the keywords that are None."""
    named = (f"{name}={_literal(value)}" for name, value in keywords.items() if value is not None)
    return _Code(f"{function}({', '.join([*map(_literal, arguments), *named])})")


def _literal(value: object) -> str:
    match value:
        case _Code():
            return value
        case str():
            quoted = repr(str(value))
            return quoted if '"' in value else f'"{quoted[1:-1]}"'
        case float() if value.is_integer():
            return str(int(value))
        case tuple() | list():
            return f"[{', '.join(map(_literal, value))}]"
        case msgspec.Struct():
            return _call(type(value).__name__, **_changed_fields(value))
    return repr(value)


def _doubled_braces(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")


def _changed_fields(struct: msgspec.Struct) -> dict[str, object]:
    fields = msgspec.structs.fields(struct)
    return {field.name: getattr(struct, field.name) for field in fields if getattr(struct, field.name) != field.default}


def _docstring(paragraphs: Sequence[str]) -> str:
    safe = (printable(paragraph).replace("\\", "/").replace('"', "'") for paragraph in paragraphs)
    width = WIDTH - len(f'{INDENT}"""')
    text = "\n\n".join(textwrap.fill(paragraph, width) for paragraph in safe)
    return f'"""{text}\n"""'


def _names_in(source: str, use: type[ast.Load | ast.Store]) -> set[str]:
    """Return the names that the source reads, or those that it assigns."""
    return {node.id for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Name) and isinstance(node.ctx, use)}
