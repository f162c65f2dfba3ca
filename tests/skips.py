"""The summary of skipped tests: one line for each missing program, and one for each other reason."""

import re
from collections import Counter
from collections.abc import Iterable

MISSING = re.compile(r"(?:there is no program|No module named) '?(?P<name>[\w.-]+)[^;]*; (?:run: )?(?P<advice>.*)")
"""The wording of the bench's errors, and of `tests.marks`."""


def summarize(reasons: Iterable[str]) -> list[str]:
    """Return the lines of the summary, given the reason of each skipped test."""
    missing = Counter[str]()
    others = Counter[str]()
    advice = {}
    for reason in sorted(reasons):
        if found := MISSING.search(reason):
            missing[found["name"]] += 1
            advice[found["name"]] = found["advice"]
        else:
            others[reason] += 1
    lines = [f"{count:4} without {name}: {advice[name]}" for name, count in sorted(missing.items())]
    return lines + [f"{count:4} {reason}" for reason, count in others.items()]
