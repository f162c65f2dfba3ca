"""String templates such as ``--listen {peer}``.

A field is a name in braces, with an optional argument, as in ``{peer:n2}``. Other braces are literal, so a template may
be JSON.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

from faults.errors import UserError

FIELD = re.compile(r"\{(\w[\w.-]*(?::[\w.-]+)?)\}")


def fields_in(template: object) -> set[str]:
    """Return the fields used in a string, list or table."""
    match template:
        case str():
            return set(FIELD.findall(template))
        case Mapping():
            return set().union(*map(fields_in, template.values()))
        case list():
            return set().union(*map(fields_in, template))
        case _:
            return set()


def check(template: object, known: Collection[str]) -> None:
    """Raise UserError if the template uses an unknown field name."""
    for field in sorted(fields_in(template)):
        if field.partition(":")[0] not in known:
            raise UserError(f"there is no field {{{field}}}; there are {', '.join(f'{{{name}}}' for name in known)}")


def fill(template: str, fields: Mapping[str, object]) -> str:
    """Substitute the fields. Raises UserError if one has no value."""
    return FIELD.sub(lambda field_match: str(_value(field_match[1], fields)), template)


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
    if field not in fields:
        raise UserError(f"the field {{{field}}} has no value")
    return fields[field]
