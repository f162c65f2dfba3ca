"""The identity of a parametrized test. Pytest names many cases by their position, which an edit of the list changes."""

import dataclasses
import hashlib
import re
from collections.abc import Mapping
from enum import Enum
from pathlib import PurePath

import msgspec
import pytest

DIGEST = pytest.StashKey[str]()
SCALARS = (type(None), bool, int, float, str, bytes, Enum, PurePath)


def digest_of_parameters(item: pytest.Item) -> str:
    """Return a hash of the values of the test's parameters, or "" if it has none.

    The first call decides, because a test may change its values. The project's folder is left out, as CI has another.
    """
    if DIGEST not in item.stash:
        root = msgspec.json.encode(f"{item.config.rootpath}/".encode(errors="replace").decode())[1:-1]
        values = [(name, _encoded(value).replace(root, b"")) for name, value in sorted(parameters_of(item).items())]
        item.stash[DIGEST] = hashlib.blake2b(repr(values).encode(), digest_size=8).hexdigest() if values else ""
    return item.stash[DIGEST]


def find_test(name: str, digest: str, tests: Mapping[str, pytest.Item]) -> pytest.Item | None:
    """Return the test that had this name in its file, and parameters with this `digest`, or None.

    If no case has these values any more, the case keeps a name that is not positional: the new value may be the fix.
    So does a case whose positional values are no plain data, because they may differ in each process.
    """
    named = tests.get(name)
    if not digest or (named and digest_of_parameters(named) == digest):
        return named
    function, _, _ = name.partition("[")
    cases = (item for other, item in tests.items() if other.startswith(f"{function}["))
    if same := next((item for item in cases if digest_of_parameters(item) == digest), None):
        return same
    plain = (parameter for parameter, value in parameters_of(named).items() if is_plain(value))
    return None if any(re.search(rf"[\[-]{re.escape(parameter)}\d+[-\]]", name) for parameter in plain) else named


def parameters_of(item: pytest.Item | None) -> dict[str, object]:
    """Return the dict from which pytest takes the test's parameters."""
    return getattr(getattr(item, "callspec", None), "params", {})


def is_plain(value: object, depth: int = 20) -> bool:
    """Return whether the value has only scalars and paths, in built-in containers or dataclasses of limited `depth`."""
    if isinstance(value, dict):
        value = list(value.items())
    elif dataclasses.is_dataclass(value) and not isinstance(value, type):
        value = [getattr(value, field.name, None) for field in dataclasses.fields(value)]
    elif isinstance(value, msgspec.Struct):
        value = msgspec.structs.astuple(value)
    if isinstance(value, list | tuple | set | frozenset):
        return depth > 0 and all(is_plain(part, depth - 1) for part in value)
    return isinstance(value, SCALARS)


def _encoded(value: object) -> bytes:
    try:
        return msgspec.json.encode(value, enc_hook=_describe, order="deterministic")
    except Exception:  # noqa: BLE001  Such as a dict with keys of several types, or any error of the user's class.
        return _describe(value).encode(errors="backslashreplace")


def _describe(value: object) -> str:
    """Describe a value that is not plain data, without an address that differs in the next process."""
    try:
        return re.sub(r" at 0x[0-9a-f]+", "", repr(value))
    except Exception:  # noqa: BLE001  The user's class can raise anything.
        return type(value).__qualname__
