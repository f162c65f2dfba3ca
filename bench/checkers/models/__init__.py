"""Sequential specifications that histories are checked against.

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

Types must match: `1` equals neither `1.0` nor `true`. An EDN keyword is `bench.checkers.values.Symbol(":a")`.
EDN's `true` equals `True` but is not the same object.

A history is linearizable if each object's subhistory is linearizable (Herlihy and Wing, 1990). A model's `partition`
splits the calls by object, which makes the check much faster.

Modules: `model` (the types), `simple` (register, list, counter and set), `keys` (the key-value store).
"""

from __future__ import annotations

from collections.abc import Mapping

from bench.checkers.models.keys import Refused, kv
from bench.checkers.models.model import ILLEGAL, READS, Call, Model, first_unsupported
from bench.checkers.models.simple import append, counter, register, set_model

__all__ = [
    "ILLEGAL",
    "MODELS",
    "READS",
    "Call",
    "Model",
    "Refused",
    "append",
    "counter",
    "first_unsupported",
    "kv",
    "register",
    "set_model",
]

MODELS: Mapping[str, Model] = {model.name: model for model in (register, kv, append, counter, set_model)}
"""The models by their name on the command line."""
