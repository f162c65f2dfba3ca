"""Measure the CPU time and memory of `check --model set` and `--model counter`, from its start to its exit.

The arguments are numbers of operations; run it on quiet cores. A third of the adds of ten clients time out, and half of
those take effect. In the invalid history, the final read returns the initial state.
"""

import argparse
import itertools
import random
from collections.abc import Iterator
from typing import Any

from tools.check_timing import FORMATS, Event, time_check

CLIENTS = 10
OPERATIONS_PER_READ = {"set": 25_000, "counter": 20}
"""A set is read rarely, because each read returns all of its elements."""


def events(model: str, count: int, *, valid: bool) -> Iterator[Event]:
    """Yield the history of `count` operations on a set or a counter."""
    rng = random.Random(0)
    pending: dict[int, int] = {}
    state: Any = [] if model == "set" else 0
    for number in range(1, count):
        if number % OPERATIONS_PER_READ[model] == 0:
            yield Event("invoke", 0, "read", None)
            yield Event("ok", 0, "read", state)
            continue
        pending[number] = number if model == "set" else rng.randint(-2, 5)
        yield Event("invoke", number, "add", pending[number])
        if len(pending) == CLIENTS:
            process = rng.choice(list(pending))
            outcome = rng.choice(["ok", "ok", "info"])
            value = pending.pop(process)
            if outcome == "ok" or rng.random() < 0.5:
                state += [value] if model == "set" else value
            yield Event(outcome, process, "add", value)
    yield Event("invoke", 0, "read", None)
    yield Event("ok", 0, "read", state if valid else None)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("counts", nargs="*", metavar="COUNT", type=int, default=[100_000])
    counts = parser.parse_args().counts
    for count, model, file_format, valid in itertools.product(counts, ("set", "counter"), FORMATS, (True, False)):
        figures = time_check(events(model, count, valid=valid), file_format, ["--model", model])
        print(f"{count} on a {model}, {file_format}, {figures}", flush=True)


if __name__ == "__main__":
    main()
