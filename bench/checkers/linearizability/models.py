"""Sequential specifications that histories are checked against, and the calls that they accept.

A model has an initial state and a `step` function, which returns the state after a call, or ILLEGAL if the call's
response is impossible. For example:

    def step(state, call):
        match call.function:
            case "push":
                return (*state, call.value)
            case "pop" if state and call.response == state[-1]:
                return state[:-1]
        return ILLEGAL

    stack = Model("stack", (), step)

States must be hashable and immutable. If `call.known` is false, the outcome is unknown: `step` must ignore
`call.response` and return the effect that the call would have, or ILLEGAL if it could have none.

Types must match: `1` equals neither `1.0` nor `true`. An EDN keyword is `bench.checkers.edn.Symbol(":a")`.
EDN's `true` equals `True` but is not the same object.

A history is linearizable if each object's subhistory is linearizable (Herlihy and Wing, 1990). A model's `partition`
splits the calls by object, which makes the check much faster.
"""

import enum
import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from bench.checkers.edn import Symbol, text
from bench.core.values import compared_with, formatted, shown


class _Illegal:
    def __repr__(self) -> str:
        return "ILLEGAL"


ILLEGAL: Any = _Illegal()
"""The result of `step` for a call that is impossible in the given state."""
READS = ("read", "get")
MAX_VALUE_CHARS = 200
"""The length to which a counterexample cuts a value. The state of a set or a list can be huge."""


class Call(NamedTuple):
    """A client's call and its outcome."""

    client: Hashable
    function: str
    value: Any = None
    """The argument."""
    response: Any = None
    """The result; False if the call's condition did not hold."""
    invoked_s: float = 0.0
    completed_s: float = math.inf
    """For an unknown outcome, when the client gave up; infinity if it is still waiting."""
    key: str | None = None
    """The object that the call addresses, if there are several."""
    known: bool = True
    """If false, the call may take effect at any time after its invocation, or never. Calls that definitely did not
    happen are left out of a history."""
    version: int | None = None
    """The version, such as a log index, of the value that the call wrote or found. None if it was not reported."""
    source: Any = None
    """The record that the call was converted from."""

    def __str__(self) -> str:
        request = self.function if self.key is None else f"{self.function} {shown(self.key)}"
        if self.value is not None or self.function in ("write", "put"):
            separator = " " if self.key is None else " = "
            request += separator + format_value(self.value)
        return f"{self.invoked_s:9.4f}  client {self.client} {request}: {self._outcome()}"

    def _outcome(self) -> str:
        if not self.known:
            return "unknown"
        outcome = f"returned {format_value(self.response)}"
        if self.function not in READS and isinstance(self.response, bool | None):
            outcome = "refused" if self.response is False else "ok"
        at_index = "" if self.version is None else f" at index {self.version}"
        return f"{outcome}{at_index}, completed at {self.completed_s:.4f}"


def format_value(value: Any) -> str:
    return formatted(value, text, MAX_VALUE_CHARS)


def compared_calls(calls: Iterable[Call], *states: Any) -> AbstractContextManager[None]:
    """Return a block in which the keys and values of these calls and states show how they differ from each other."""
    parts = (part for call in calls for part in (call.key, call.value, call.response))
    return compared_with([*parts, *states], text)


CallsByObject = Mapping[str, Sequence[Call]]
StepFunction = Callable[[Any, Call], Any]


def by_key(calls: Sequence[Call], keys_of: Callable[[Call], Sequence[str]] | None = None) -> CallsByObject:
    """Group the calls by key, so that each group can be checked alone. Keys that one call uses together are merged."""
    parts: dict[str, list[Call]] = defaultdict(list)
    if keys_of is None:
        for call in calls:
            parts[call.key or ""].append(call)
        return dict(parts)
    parents: dict[str, str] = {}  # A union-find structure of the keys.

    def root(key: str) -> str:
        while parents.setdefault(key, key) != key:
            grandparent = parents[parents[key]]
            parents[key] = grandparent
            key = grandparent
        return key

    for first, *others in map(keys_of, calls):
        for other in others:
            parents[root(other)] = root(first)
    for call in calls:
        parts[root(keys_of(call)[0])].append(call)
    groups: dict[str, list[str]] = defaultdict(list)
    for key in sorted(parents):
        groups[root(key)].append(key)
    return {_name_of_object(groups[key]): part for key, part in parts.items()}


def _name_of_object(keys: Sequence[str]) -> str:
    return keys[0] if len(keys) == 1 else Symbol(", ".join(map(text, keys)))


class DataType(enum.Enum):
    """A kind of object whose rules the checker knows. Each has reads of its whole value, named as in `READS`."""

    REGISTER = enum.auto()
    """`cas` is `compare_and_set`, and any other write replaces the value by its argument."""
    SEQUENCE = enum.auto()
    """`append` extends a tuple by an element or a text by a text, and any other write replaces the value."""
    SET = enum.auto()
    """`add` adds an element, and any other write removes one."""
    COUNTER = enum.auto()
    """A write adds its `amount`, and may return the sum."""


@dataclass(frozen=True)
class Model:
    """A sequential specification. All fields after `step` only make a check faster or its report clearer."""

    name: str
    initial: Hashable
    step: StepFunction
    partition: Callable[[Sequence[Call]], CallsByObject] = lambda calls: {"": calls}
    read_only: Callable[[Call], bool] = lambda _: False
    """Returns whether the call never changes the state."""
    operations: frozenset[str] = frozenset()
    """The supported functions. If empty, `step` decides."""
    expected_response: Callable[[Any, Call], Any] | None = None
    """Returns the response that a read-only call would get in a state. Used in counterexamples."""
    resolve_unknown: Callable[[Sequence[Call]], Sequence[Call]] = lambda calls: calls
    """Resolves unknown outcomes from other calls, such as a read that saw the write."""
    shortcut: Callable[[Any], bool] = lambda _: False
    """A fast path that returns True if it finds a legal order for an `ObjectHistory`. The search is then skipped."""
    data_type: Callable[["Model", Sequence[Call]], DataType | None] = lambda _model, _calls: None
    """Returns the type that the given model implements for the calls on one object, if any. A copy of a built-in
    model has none if it replaces a field in `rules_of`. Needs `read_only` and `expected_response`."""

    def supports(self, call: Call) -> bool:
        return not self.operations or call.function in self.operations


def rules_of(model: Model) -> tuple[object, ...]:
    """Return the fields that a search by `data_type` relies on."""
    return model.step, model.read_only, model.operations, model.expected_response


def as_model(rules: Model | type) -> Model:
    """Return the model, or build it from a class with ``init()`` and ``step(state, call)`` for one object."""
    if isinstance(rules, Model):
        return rules
    instance = rules()
    return Model(rules.__name__, instance.init(), instance.step, by_key)


# Simple objects, one per key


def _simple(
    name: str, data_type: DataType, initial: Hashable, as_state: Callable[[Any], Any], **writes: StepFunction
) -> Model:
    """Return the model of an object that is read as a whole, such as a register.

    `as_state` converts a read's response to a state. `writes` has the step function of each write operation.
    """

    def step(state: Any, call: Call) -> Any:
        if call.function not in READS:
            return writes[call.function](state, call)
        return state if not call.known or as_state(call.response) == state else ILLEGAL

    def read_only(call: Call) -> bool:
        return call.function in READS or (call.function == "cas" and call.known and call.response is False)

    operations = frozenset((*READS, *writes))
    model = Model(name, initial, step, by_key, read_only, operations, expected_response=lambda state, _: state)
    return replace(model, data_type=lambda used, _: data_type if rules_of(used) == rules_of(model) else None)


def _write(state: Any, call: Call) -> Any:
    return call.value


def compare_and_set(state: Any, call: Call) -> Any:
    """Return a register's value after a compare-and-set, or ILLEGAL if the call's response is impossible.

    `call.value` is (expected, new), and `call.response` is whether the call succeeded.
    """
    if not isinstance(call.value, tuple | list) or len(call.value) != 2:
        raise ValueError(f"a cas takes [expected new], not {text(call.value)}")
    expected, new = call.value
    if call.known and call.response is False:
        return state if state != expected else ILLEGAL
    return new if state == expected else ILLEGAL


def amount(call: Call) -> Any:
    """Return the change of a counter by an `add` or a `dec`."""
    size = 1 if call.value is None else call.value
    sign = -1 if call.function == "dec" else 1
    return sign * size


def _add(state: int, call: Call) -> Any:
    """Return the counter after an `add` or a `dec`, or ILLEGAL if the call has a response other than that value."""
    new = state + amount(call)
    return new if not call.known or call.response is None or call.response == new else ILLEGAL


def _as_list(response: Any) -> Any:
    """Return the elements that a read returned, or ILLEGAL unless they are a sequence."""
    if not isinstance(response, tuple | list | None):
        return ILLEGAL
    return tuple(response or ())


def _as_set(response: Any) -> Any:
    """Return the elements that a read returned, or ILLEGAL unless they are a collection without duplicates."""
    if not isinstance(response, tuple | list | frozenset | set | None):
        return ILLEGAL
    elements = frozenset(response or ())
    return elements if len(elements) == len(response or ()) else ILLEGAL


register = _simple(
    "register", DataType.REGISTER, None, lambda read: read, write=_write, put=_write, cas=compare_and_set
)
append = _simple("append", DataType.SEQUENCE, (), _as_list, append=lambda state, call: (*state, call.value))
counter = _simple("counter", DataType.COUNTER, 0, lambda read: 0 if read is None else read, add=_add, dec=_add)
set_model = _simple(
    "set",
    DataType.SET,
    frozenset(),
    _as_set,
    add=lambda state, call: state | {call.value},
    remove=lambda state, call: state - {call.value},
)
