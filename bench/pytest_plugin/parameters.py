"""The identity of a parametrized test. Pytest names many cases by their position, which an edit of the list changes."""

import hashlib
import re
from collections.abc import Mapping

import msgspec
import pytest


def digest_of_parameters(item: pytest.Item) -> str:
    """Return a hash of the values of the test's parameters, or "" if it has none."""
    parameters = _parameters_of(item)
    if not parameters:
        return ""
    values = {name: _encoded(value) for name, value in parameters.items()}
    return hashlib.blake2b(repr(sorted(values.items())).encode(), digest_size=8).hexdigest()


def find_test(name: str, digest: str, tests: Mapping[str, pytest.Item]) -> pytest.Item | None:
    """Return the test that had this name in its file, and parameters with this `digest`, or None.

    If no case has these values any more, the case keeps a name that is not positional: the new value may be the fix.
    """
    named = tests.get(name)
    if not digest or (named and digest_of_parameters(named) == digest):
        return named
    function, _, _ = name.partition("[")
    cases = (item for other, item in tests.items() if other.startswith(f"{function}["))
    if same := next((item for item in cases if digest_of_parameters(item) == digest), None):
        return same
    positional = (rf"[\[-]{re.escape(parameter)}\d+[-\]]" for parameter in _parameters_of(named))
    return None if any(re.search(pattern, name) for pattern in positional) else named


def _parameters_of(item: pytest.Item | None) -> dict[str, object]:
    return dict(getattr(getattr(item, "callspec", None), "params", {}))


def _encoded(value: object) -> bytes:
    try:
        return msgspec.json.encode(value, enc_hook=_describe, order="deterministic")
    except (TypeError, ValueError, RecursionError):  # Such as a dict with keys of several types.
        return _describe(value).encode(errors="backslashreplace")


def _describe(value: object) -> str:
    """Describe a value that is not plain data, without an address that differs in the next process."""
    return re.sub(r" at 0x[0-9a-f]+", "", repr(value))
