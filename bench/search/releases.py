"""The release of a system that mended what a case breaks, found by halves among those between two.

On real processes a case fails or does not, so a release counts as sound when it has passed so many tries.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from faults.errors import UserError

SPAN = re.compile(r"(\d+\.\d+)\.(\d+)\.\.(\d+\.\d+)\.(\d+)")


def releases_of(span: str) -> Sequence[str]:
    """All from the first to the last, of one line: ``3.5.1..3.5.5``. Raises UserError."""
    found = SPAN.fullmatch(span)
    if found is None or found[1] != found[3] or int(found[2]) >= int(found[4]):
        raise UserError(f"{span!r} are no releases of one line; write the first and the last, as 3.5.1..3.5.5")
    return [f"{found[1]}.{number}" for number in range(int(found[2]), int(found[4]) + 1)]


def mended_by(releases: Sequence[str], fails: Callable[[str], bool]) -> str:
    """The first release that does not fail. Raises UserError if the first does not fail, or the last does."""
    broken, sound = 0, len(releases) - 1
    if not fails(releases[broken]):
        raise UserError(f"the case does not fail with {releases[broken]}; try it more often, or begin with another")
    if fails(releases[sound]):
        raise UserError(f"the case still fails with {releases[sound]}, so none of these has mended it")
    while sound - broken > 1:
        middle = (broken + sound) // 2
        if fails(releases[middle]):
            broken = middle
        else:
            sound = middle
    return releases[sound]
