"""Models with one object per key: a register, an append-only list, a counter and a set."""

from __future__ import annotations

from typing import Any

from bench.checkers.models.model import ILLEGAL, READS, Call, expected_and_new, model_from_rules


def _read(state: Any, call: Call) -> Any:
    return state if not call.known or call.response == state else ILLEGAL


def _write(state: Any, call: Call) -> Any:
    return call.value


def _cas(state: Any, call: Call) -> Any:
    """Compare and set. The argument is (expected, new), and the response is whether it succeeded."""
    expected, new = expected_and_new(call)
    if call.known and call.response is False:
        return state if state != expected else ILLEGAL
    return new if state == expected else ILLEGAL


def _is_read_only(call: Call) -> bool:
    return call.function in READS or (call.function == "cas" and call.known and call.response is False)


register = model_from_rules(
    "register",
    None,
    {"read": _read, "get": _read, "write": _write, "put": _write, "cas": _cas},
    _is_read_only,
    expected_response=lambda state, _: state,
)
"""A value for each key; None at first."""


# List, counter and set


def _append(state: tuple[Any, ...], call: Call) -> Any:
    return (*state, call.value)


def _read_list(state: tuple[Any, ...], call: Call) -> Any:
    elements = isinstance(call.response, tuple | list | None) and tuple(call.response or ())
    return state if not call.known or elements == state else ILLEGAL


append = model_from_rules(
    "append",
    (),
    {"append": _append, "read": _read_list, "get": _read_list},
    _is_read_only,
    expected_response=lambda state, _: state,
)
"""A list for each key, which is read as a whole; empty at first."""


def _add(state: int, call: Call) -> Any:
    """Add to the counter. A response, if there is one, must equal the new value."""
    new = state + (1 if call.value is None else call.value)
    return new if not call.known or call.response is None or call.response == new else ILLEGAL


def _subtract(state: int, call: Call) -> Any:
    return _add(state, call._replace(value=-1 if call.value is None else -call.value))


def _read_number(state: int, call: Call) -> Any:
    return state if not call.known or (0 if call.response is None else call.response) == state else ILLEGAL


counter = model_from_rules(
    "counter",
    0,
    {"add": _add, "dec": _subtract, "read": _read_number, "get": _read_number},
    _is_read_only,
    expected_response=lambda state, _: state,
)
"""A number for each key; 0 at first."""


def _add_element(state: frozenset[Any], call: Call) -> Any:
    return state | {call.value}


def _remove_element(state: frozenset[Any], call: Call) -> Any:
    return state - {call.value}


def _read_set(state: frozenset[Any], call: Call) -> Any:
    elements = isinstance(call.response, tuple | list | frozenset | set | None) and frozenset(call.response or ())
    return state if not call.known or elements == state else ILLEGAL


set_model = model_from_rules(
    "set",
    frozenset(),
    {"add": _add_element, "remove": _remove_element, "read": _read_set},
    _is_read_only,
    expected_response=lambda state, _: set(state),
)
"""A set for each key, which is read as a whole; empty at first."""
