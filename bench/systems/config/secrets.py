"""The secrets that a system config and the options in a system's name give to the nodes."""

from collections.abc import Iterator

import msgspec

from bench.core import secrets
from bench.systems.config.schema import SystemConfig
from bench.systems.spec import SystemSpec


def secrets_of(system: SystemSpec, config: SystemConfig | None) -> set[str]:
    """Return the secret options and additions in the system's name, and the literal secrets of a user's `config`.

    A shipped config is public, so it has none.
    """
    found = system.secrets
    for name, text in _named_texts("", msgspec.to_builtins(config)) if config and system.is_path else ():
        found |= secrets.of_settings(text)
        if secrets.is_secret(name, text) and not secrets.REFERENCE.search(text):
            found.add(text)
    return found


def _named_texts(name: str, value: object) -> Iterator[tuple[str, str]]:
    if isinstance(value, str):
        yield name, value
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from _named_texts(key, item)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _named_texts(name, item)
