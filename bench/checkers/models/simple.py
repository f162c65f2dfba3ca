"""Objects that have one value for each key: a register, a list that only grows, a counter, a set."""

from __future__ import annotations

from typing import Any

from bench.checkers.models.model import ILLEGAL, READS, Call, expected_and_new, of_rules


def _read(state: Any, call: Call) -> Any:
    return state if not call.known or call.response == state else ILLEGAL


def _write(state: Any, call: Call) -> Any:
    return call.value


def _cas(state: Any, call: Call) -> Any:
    """Its value is what it expects and what it writes; it is told whether it did."""
    expected, new = expected_and_new(call)
    if call.known and call.response is False:
        return state if state != expected else ILLEGAL
    return new if state == expected else ILLEGAL


def _reads(call: Call) -> bool:
    return call.function in READS or (call.function == "cas" and call.known and call.response is False)


register = of_rules(
    "register",
    None,
    {"read": _read, "get": _read, "write": _write, "put": _write, "cas": _cas},
    _reads,
    sees=lambda state, _: state,
)
"""A value for each key; None at first."""


# A list that only grows, a counter, a set


def _grow(state: tuple[Any, ...], call: Call) -> Any:
    return (*state, call.value)


def _read_list(state: tuple[Any, ...], call: Call) -> Any:
    shown = isinstance(call.response, tuple | list | None) and tuple(call.response or ())
    return state if not call.known or shown == state else ILLEGAL


append = of_rules(
    "append", (), {"append": _grow, "read": _read_list, "get": _read_list}, _reads, sees=lambda state, _: state
)
"""A list for each key, which is read as a whole; empty at first."""


def _add(state: int, call: Call) -> Any:
    """One that is told what the counter is then is held to it."""
    new = state + (1 if call.value is None else call.value)
    return new if not call.known or call.response is None or call.response == new else ILLEGAL


def _subtract(state: int, call: Call) -> Any:
    return _add(state, call._replace(value=-1 if call.value is None else -call.value))


def _read_number(state: int, call: Call) -> Any:
    return state if not call.known or (0 if call.response is None else call.response) == state else ILLEGAL


counter = of_rules(
    "counter",
    0,
    {"add": _add, "dec": _subtract, "read": _read_number, "get": _read_number},
    _reads,
    sees=lambda state, _: state,
)
"""A number for each key; 0 at first."""


def _put_in(state: frozenset[Any], call: Call) -> Any:
    return state | {call.value}


def _take_out(state: frozenset[Any], call: Call) -> Any:
    return state - {call.value}


def _read_set(state: frozenset[Any], call: Call) -> Any:
    """It may be told in any order."""
    shown = isinstance(call.response, tuple | list | frozenset | set | None) and frozenset(call.response or ())
    return state if not call.known or shown == state else ILLEGAL


members = of_rules(
    "set",
    frozenset(),
    {"add": _put_in, "remove": _take_out, "read": _read_set},
    _reads,
    sees=lambda state, _: set(state),
)
"""A set for each key, which is read as a whole; empty at first."""
