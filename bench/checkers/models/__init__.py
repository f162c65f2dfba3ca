"""What a sequential object does, as values: the models against which histories are judged. Pure.

A model says what one copy of the object would do if clients asked it one after the other: a state to begin with, and
`step`, which gives the state after a call, or ILLEGAL where the object could not have told the client that. So a model
of one's own is a function and a line:

    def step(state, call):
        match call.function:
            case "push":
                return (*state, call.value)
            case "pop" if state and call.response == state[-1]:
                return state[:-1]
        return ILLEGAL

    stack = Model("stack", (), step)

States are compared and remembered, so they are hashable and never changed in place. Of a call that is not `known`
nobody was told what came of it: it may have taken effect, or may yet, or never will. `step` says what its effect would
be, and ILLEGAL if it could have none; it must not look at `told` then.

Values of a history compare by kind: `1` equals neither `1.0` nor `true`. Those of EDN that Python has no type for are
`bench.checkers.values.Symbol`: a keyword is `Symbol(":a")`. What is true equals `True`, but is not the same object.

`simple` has objects with one value for each key, and `keys` the store of keys that our node is.

Linearizability is local (Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects", 1990): a
history is linearizable if its part at each object is. `partition` says which calls are of which object, and what is
judged part by part takes far less time.
"""

from __future__ import annotations

from collections.abc import Mapping

from bench.checkers.models.keys import Refused, kv
from bench.checkers.models.model import ILLEGAL, READS, Call, Model, unknown_to
from bench.checkers.models.simple import append, counter, members, register

__all__ = [
    "ILLEGAL",
    "MODELS",
    "READS",
    "Call",
    "Model",
    "Refused",
    "append",
    "counter",
    "kv",
    "members",
    "register",
    "unknown_to",
]

MODELS: Mapping[str, Model] = {model.name: model for model in (register, kv, append, counter, members)}
"""By the names under which the commands know them."""
