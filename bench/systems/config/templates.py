"""String templates such as ``--listen {peer}``.

A field is a name in braces, with an optional argument, as in ``{peer:n2}``. ``{each:TEXT}`` repeats the text for
every member, and ``{each ROLE:TEXT}`` for those of one role. ``{{name}}`` gives ``{name}``. Other braces
are literal, so a template may be JSON.
"""

import re
import shlex
from collections.abc import Mapping
from typing import Any

import msgspec

from bench.core.case import Settings
from faults.errors import UserError

NAME = r"\w[\w.-]*(?::[\w.-]+)?"
"""A field's name and its optional argument."""
FIELD = re.compile(rf"\{{({NAME}|\{{{NAME}\}})\}}")
"""``{name}``, or the escaped ``{{name}}``. The group lacks the outer braces."""
EACH = re.compile(r"\{each(?: (\w+))?:((?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*)\}")
"""``{each ROLE:TEXT}``. The groups are the optional role, and the text, which may nest braces two deep."""
ARGUMENT_LIST = re.compile(r"\{(\w+(?:\.\w+)?\.\.\.(?::\w+)?)\}")
"""A field such as ``{peers...}``, which gives several arguments of a command."""
HEARTBEATS_PER_TIMEOUT = 10
"""The usual ratio of a Raft election timeout to the interval of heartbeats, as in etcd's defaults."""

Fields = Mapping[str, str]


def fields_in(template: object) -> set[str]:
    """Return the names of the ``{fields}`` in a string, or in all strings of a nested list or table."""
    match template:
        case str():
            lists = {f"nodes:{role}" for role, _ in EACH.findall(template) if role}
            return lists | {field for field in FIELD.findall(template) if not field.startswith("{")}
        case Mapping():
            return set().union(*map(fields_in, template.values()))
        case list() | tuple():
            return set().union(*map(fields_in, template))
        case _:
            return set()


def settings_fields(settings: Settings) -> dict[str, str]:
    """Return the run's settings as template fields, such as ``settings.snapshot_threshold``, for node commands."""
    timeout_ms = round(settings.node.heartbeat_timeout_s * 1000)
    values = msgspec.structs.asdict(settings)
    node = values.pop("node")
    values |= msgspec.structs.asdict(node) | node.timings._asdict()
    values["heartbeat_timeout_ms"] = timeout_ms
    values["heartbeat_interval_ms"] = max(1, timeout_ms // HEARTBEATS_PER_TIMEOUT)
    return {f"settings.{name}": str(value) for name, value in values.items()}


def fill(template: str, fields: Mapping[str, object]) -> str:
    """Substitute the fields; ``{each:TEXT}`` gives one line per member. Raises UserError if a field has no value."""
    return FIELD.sub(lambda match: str(_value(match[1], fields)), _expand_each(template, fields))


def fill_command(template: str, fields: Mapping[str, object]) -> list[str]:
    """Fill in a command and return its argv. Only ``{each:TEXT}`` and ``{peers...}`` lists expand to several words."""
    expanded = ARGUMENT_LIST.sub(lambda match: fill(match[0], fields), _expand_each(template, fields))
    return [fill(word, fields) for word in shlex.split(expanded)]


def _expand_each(template: str, fields: Mapping[str, object]) -> str:
    """Expand ``{each:x={n}}`` to the lines ``x={n:n1}``, ``x={n:n2}`` and so on."""

    def for_node(text: str, node: str) -> str:
        def qualify(match: re.Match[str]) -> str:
            name = match[1]
            # A port that only the template's own node has must raise an error, and not pass for that of `node`.
            is_per_node = f"{name}:{node}" in fields or f"{name}:{fields.get('node')}" in fields
            return f"{{{name}:{node}}}" if is_per_node else match[0]

        return FIELD.sub(qualify, text)

    def for_nodes(match: re.Match[str]) -> str:
        role, text = match.groups()
        nodes = _value(f"nodes:{role}", fields) if role else fields.get("nodes", "")
        return "\n".join(for_node(text, node) for node in str(nodes).split(","))

    return EACH.sub(for_nodes, template)


def fill_table(template: Any, fields: Mapping[str, object]) -> Any:
    """Substitute fields recursively. A string that is exactly one field takes the value's type, such as int."""
    match template:
        case str():
            only_field = FIELD.fullmatch(template)
            return _value(only_field[1], fields) if only_field else fill(template, fields)
        case Mapping():
            return {name: fill_table(item, fields) for name, item in template.items()}
        case list():
            return [fill_table(item, fields) for item in template]
        case _:
            return template


def _value(field: str, fields: Mapping[str, object]) -> object:
    if field.startswith("{"):
        return field
    if field not in fields:
        raise UserError(f"the field {{{field}}} has no value")
    return fields[field]
