"""Texts with fields: in ``--listen {peer}`` stands ``{peer}`` for an address. Pure.

A field is a word in braces, with a colon before what it is asked of, as in ``{peer:n2}``. Any other brace stands for
itself, so a template may be JSON.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

from faults.errors import UserError

FIELD = re.compile(r"\{(\w[\w.-]*(?::[\w.-]+)?)\}")


def fields_in(template: object) -> set[str]:
    """The fields that a text has, or the texts in a table."""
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
    """Raises UserError unless it knows every field, by the part before the colon."""
    for field in sorted(fields_in(template)):
        if field.partition(":")[0] not in known:
            raise UserError(f"there is no field {{{field}}}; there are {', '.join(f'{{{name}}}' for name in known)}")


def filled(template: str, fields: Mapping[str, object]) -> str:
    """Raises UserError."""
    return FIELD.sub(lambda found: str(_value(found[1], fields)), template)


def filled_table(template: Any, fields: Mapping[str, object]) -> Any:
    """The same for all texts of a table. One that is a field and nothing else is what the field is, as a number."""
    match template:
        case str():
            whole = FIELD.fullmatch(template)
            return _value(whole[1], fields) if whole else filled(template, fields)
        case Mapping():
            return {name: filled_table(each, fields) for name, each in template.items()}
        case list():
            return [filled_table(each, fields) for each in template]
        case _:
            return template


def _value(field: str, fields: Mapping[str, object]) -> object:
    if field not in fields:
        raise UserError(f"there is nothing that {{{field}}} could stand for")
    return fields[field]
