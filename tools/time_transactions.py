"""Measure the CPU time and memory of `check --model list-append`, from its start to its exit.

The arguments are numbers of transactions; run it on quiet cores. The histories come from ten clients of a database in
memory. In the invalid one, a transaction reads from the snapshot at its invocation.
"""

import argparse
import itertools
import random
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from tools.check_timing import FORMATS, Event, time_check

CLIENTS = 10
KEYS = 10
"""The number of keys that are in use at a time."""
MAX_LENGTH = 32
"""The length at which a list is replaced by a new key. Each read returns a whole list."""
CHECK_OPTIONS = ("--model", "list-append", "--isolation", "strict-serializable")

Steps = list[list[Any]]
"""A transaction in Jepsen's form, such as `[["append", 3, 7], ["r", 3, [5, 7]]]`."""
Lists = dict[int, tuple[int, ...]]


def events(count: int, *, valid: bool) -> Iterator[Event]:
    """Yield the history of `count` committed transactions."""
    rng = random.Random(0)
    elements = itertools.count()
    new_keys = itertools.count(KEYS)
    keys = list(range(KEYS))
    lists: Lists = defaultdict(tuple)
    pending: dict[int, tuple[Steps, Lists]] = {}
    committed = 0
    while committed < count:
        process = rng.randrange(CLIENTS)
        if process in pending:
            steps, snapshot = pending.pop(process)
            commit(steps, lists, snapshot, valid=valid)
            committed += 1
            yield Event("ok", process, "txn", steps)
        else:
            keys = [key if len(lists[key]) < MAX_LENGTH else next(new_keys) for key in keys]
            chosen = rng.choices(keys, k=rng.randint(1, 4))
            steps = [["r", key, None] if rng.random() < 0.5 else ["append", key, next(elements)] for key in chosen]
            snapshot = {key: lists[key] for key in chosen}
            pending[process] = (steps, snapshot)
            yield Event("invoke", process, "txn", steps)


def commit(steps: Steps, lists: Lists, snapshot: Lists, *, valid: bool) -> None:
    """Apply the transaction's appends, and fill in the results of its reads."""
    for step in steps:
        function, key, element = step
        if function == "r":
            step[2] = lists[key] if valid else snapshot[key]
        else:
            lists[key] += (element,)
            snapshot[key] += (element,)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("counts", nargs="*", metavar="COUNT", type=int, default=[50_000])
    counts = parser.parse_args().counts
    for count, file_format, valid in itertools.product(counts, FORMATS, (True, False)):
        figures = time_check(events(count, valid=valid), file_format, CHECK_OPTIONS)
        print(f"{count} transactions, {file_format}, {figures}", flush=True)


if __name__ == "__main__":
    main()
