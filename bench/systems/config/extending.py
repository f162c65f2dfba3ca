"""The `extends` key: merges a system config with a shipped one, before validation."""

import re
import shlex
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from bench.systems.spec import SHIPPED
from faults.errors import UserError

SOURCES = {"path", "command", "client"}
"""The mutually exclusive keys of an action."""
MAPPINGS = ("ports", "fixed_ports", "options", "choices", "env", "files", "data_files", "lists", "roles", "operations")
"""The tables whose keys are the user's own names."""


def with_base(keys: Mapping[str, Any]) -> dict[str, Any]:
    """Return a config's keys merged with the shipped one it `extends`. Raises UserError for a bad base or override."""
    name = keys.get("extends")
    if not name or not isinstance(name, str):
        return dict(keys)
    if name not in SHIPPED:
        raise UserError(f"at extends: there is no shipped system config `{name}`; there are {', '.join(SHIPPED)}")
    folder = SHIPPED[name]
    base = with_base(tomllib.loads((folder / "system.toml").read_text()))
    if "client" in base:
        base["client"] = str(folder / base["client"])
    if isinstance(base.get("command"), str):
        base["command"] = _with_absolute_scripts(base["command"], folder)
    if "install" in keys or "go_package" in keys:  # The stock program must not stand in for the user's own build.
        for key in ("install", "go_package", "tested_version"):
            base.pop(key, None)
    if "command" in keys and not _programs_in(keys) <= _programs_in(base):
        base.pop("tested_version", None)
        base.pop("version", None)  # It would ask the stock program.
    _refuse_ineffective(base, keys)
    merged = _merged(base, keys)
    if isinstance(keys.get("expected"), list) and keys["expected"]:
        merged["expected"] = [*base.get("expected", ()), *keys["expected"]]
    return merged


def _refuse_ineffective(base: Mapping[str, Any], own: Mapping[str, Any]) -> None:
    """Raise UserError if a key or option in the config `own` would have no effect when merged with `base`."""
    name = own["extends"]
    for key in ("leader", "members"):
        if key in own and key in base.get("status", ()):
            raise UserError(f"at {key}: {name} takes that from [status]; change that table instead")
    for role, table in base.get("roles", {}).items():
        is_shadowed = "command" in own and "command" in table
        if is_shadowed or _names_in(own, "files") & _names_in(table, "files"):
            key = "command" if is_shadowed else "files"
            raise UserError(f"at {key}: the role {role} of {name} overrides this key; set roles.{role}.{key} instead")
    for option in sorted(_names_in(own, "options") - _names_in(base, "options")):
        if f"{{{option}}}" not in str(own) and "client" not in own:
            known = ", ".join(base.get("options", ())) or "none"
            raise UserError(f"at options: nothing uses the option `{option}`; the options of {name} are {known}")


def _programs_in(keys: Mapping[str, Any]) -> set[str]:
    command = keys.get("command", "")
    commands = command if isinstance(command, list) else [command]
    return {word for line in commands for word in str(line).split()[:1]}


def _names_in(keys: Mapping[str, Any], table: str) -> set[str]:
    return set(keys[table]) if isinstance(keys.get(table), dict) else set()


def _with_absolute_scripts(command: str, folder: Path) -> str:
    for script in folder.glob("*.py"):
        command = re.sub(rf"(?<!\S){re.escape(script.name)}(?!\S)", shlex.quote(str(script)), command)
    return command


def _merged(base: Mapping[str, Any], own: Mapping[str, Any]) -> dict[str, Any]:
    """Return `base` overridden by `own`, merging nested tables.

    An action that changes its kind (`path`, `command` or `client`) replaces the inherited table entirely.
    """
    merged = dict(base)
    for key, value in own.items():
        inherited = base.get(key)
        is_table = isinstance(value, dict) and isinstance(inherited, dict)
        is_new_action = is_table and key not in MAPPINGS and (not value or SOURCES.intersection(value) - set(base[key]))
        merged[key] = _merged(base[key], value) if is_table and not is_new_action else value
    return merged
