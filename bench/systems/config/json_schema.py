"""The JSON Schema of a system config, with which editors complete, explain and check its keys.

msgspec derives the schema from the types in `schema`. It cannot see the docstrings of their attributes, so this module
reads those from the source.
"""

import ast
import inspect
import itertools
from functools import cache
from typing import Any

import msgspec

from bench.systems.config import schema
from bench.systems.config.schema import GUARANTEES, SystemConfig

DIALECT = "http://json-schema.org/draft-07/schema#"
"""The newest dialect that all common TOML editors support. It is a name, which they do not fetch."""
WITH_FIELD = {"type": "string", "pattern": r"\{\w+\}"}
"""A string with an option's template field, such as "{level}"."""

Schema = dict[str, Any]


def json_schema() -> Schema:
    """Return the schema of a system config. Each table is in "definitions", and each key has a "description".

    It checks only the names and types of keys. Placeholders and conflicting keys are checked when the config is loaded.
    """
    _, tables = msgspec.json.schema_components([SystemConfig], ref_template="#/definitions/{name}")
    for name, table in tables.items():
        kind = getattr(schema, name)
        table["description"] = _unwrapped(table["description"])
        for field in msgspec.structs.fields(kind):
            key = _for_toml(table["properties"][field.encode_name])
            table["properties"][field.encode_name] = key | {"description": _docstring_of(kind, field.name)}
    top = tables.pop(SystemConfig.__name__)
    for name, values in GUARANTEES.items():
        key = top["properties"][name]
        del key["type"]
        key["anyOf"] = [{"enum": list(values)}, WITH_FIELD]
    return {"$schema": DIALECT, **top, "definitions": dict(sorted(tables.items()))}


def _for_toml(key: Schema) -> Schema:
    """Adapt one key's JSON Schema to TOML editors: remove null, which TOML lacks, and empty default values."""
    key = dict(key)
    default = msgspec.to_builtins(key.pop("default", None))
    if default not in (None, "", [], (), {}):
        key["default"] = default
    choices = [choice for choice in key.pop("anyOf", ()) if choice != {"type": "null"}]
    if len(choices) > 1:
        key["anyOf"] = choices
    elif choices:  # Within "anyOf", an editor would mark a whole table for one wrong key.
        key |= choices[0]
    if "$ref" in key:  # In this dialect, a reference hides the description beside it.
        return {"allOf": [{"$ref": key["$ref"]}]}
    if "propertyNames" in key:  # JavaScript's expressions lack Python's \Z.
        key["propertyNames"] = {"pattern": key["propertyNames"]["pattern"].replace(r"\Z", "$")}
    return key


def _docstring_of(kind: type[msgspec.Struct], attribute: str) -> str:
    structs = (base for base in kind.__mro__ if base.__module__.startswith("bench."))
    return next(filter(None, (_docstrings(base).get(attribute) for base in structs)), "")


@cache
def _docstrings(kind: type) -> dict[str, str]:
    (definition,) = ast.parse(inspect.getsource(kind)).body
    assert isinstance(definition, ast.ClassDef)
    docstrings = {}
    for statements in itertools.pairwise(definition.body):
        match statements:
            case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                docstrings[name] = _unwrapped(text)
    return docstrings


def _unwrapped(text: str) -> str:
    return " ".join(text.split())
