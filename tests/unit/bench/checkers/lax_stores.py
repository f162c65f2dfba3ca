"""Correct stores that use every freedom of docs/reference/contract.md. Their methods are client functions."""

from collections.abc import Sequence
from random import Random
from typing import Any

Items = Sequence[tuple[str, str | None, int | None]]
State = dict[str, tuple[str, int]]


class Keys:
    """A store that deletes missing keys in every permitted way, and serves stale reads from any earlier state."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.version = 1
        self.states: list[State] = [{}]

    def set_all(self, items: Items) -> int | None:
        state = dict(self.states[-1])
        for key, _, expected in items:
            current = state[key][1] if key in state else 0
            if expected not in (None, current):
                return None
        changes_nothing = all(value is None and key not in state for key, value, _ in items)
        if changes_nothing and self.rng.random() < 0.7:
            return self.rng.choice((True, self.version))
        self.version += self.rng.randint(1, 3)
        for key, value, _ in items:
            if value is None:
                state.pop(key, None)
            else:
                state[key] = value, self.version
        self.states.append(state)
        return self.version

    delete_all = set_all

    def put(self, key: str, value: str) -> int | None:
        return self.set_all([(key, value, None)])

    def cas(self, key: str, value: str, expected: int) -> int | None:
        return self.set_all([(key, value, expected)])

    def delete(self, key: str, expected: int | None) -> int | None:
        if key not in self.states[-1] and self.rng.random() < 0.3:
            return None
        return self.set_all([(key, None, expected)])

    def get(self, key: str, linearizable: bool) -> tuple[str | None, int]:
        state = self.states[-1] if linearizable else self.rng.choice(self.states)
        return state.get(key, (None, self.version))

    def get_all(self, keys: Sequence[str]) -> dict[str, str]:
        state = self.rng.choice(self.states)
        return {key: state[key][0] for key in keys if key in state}


class Log:
    """A log with gaps, short reads, and acknowledgements without a position."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.position = 0
        self.entries: list[tuple[int, str]] = []

    def append(self, value: str) -> int | None:
        self.position += self.rng.randint(1, 3)
        self.entries.append((self.position, value))
        return self.rng.choice((self.position, None))

    def read(self, start: int) -> list[tuple[int, str]]:
        entries = [(position, value) for position, value in self.entries if position >= start]
        return entries[: self.rng.randint(0, len(entries))]


class Queue:
    """A queue without an order, which repeats messages and may appear empty."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.messages: list[str] = []

    def enqueue(self, value: str) -> None:
        self.messages.append(value)

    def dequeue(self) -> str | None:
        message = self.rng.choice([None, *self.messages])
        if message is not None and self.rng.random() < 0.8:
            self.messages.remove(message)
        return message


class Lists:
    """A serializable store whose read-only transactions see any earlier snapshot."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.states: list[dict[str, list[int]]] = [{}]

    def transact(self, steps: Sequence[tuple[str, str, Any]]) -> list[list[int] | None]:
        if all(function == "r" for function, _, _ in steps):
            snapshot = self.rng.choice(self.states)
            return [snapshot.get(key) for _, key, _ in steps]
        state = dict(self.states[-1])
        lists = []
        for function, key, element in steps:
            if function == "append":
                state[key] = [*state.get(key, []), element]
            else:
                lists.append(state.get(key))
        self.states.append(state)
        return lists
