"""The groups of a partition, as a user types them."""

import re

from faults.errors import UserError

TOO_FEW_GROUPS = "a partition has at least two groups, such as: n1,n2 n3"
EMPTY_NAME = "{!r} has an empty node name; write a group as n1,n2"


def parse_groups(text: str) -> list[list[str]]:
    """Return the names in each group of ``n1,n2 n3``, ``n1,n2|n3`` or ``{n1 n2} | {n3}``.

    Raises UserError for an empty name, or fewer than two groups.
    """
    text = re.sub(r"\s*,\s*", ",", text.strip().removeprefix("partition:"))
    sides = re.split(r"[|{}]", text)
    groups = [",".join(side.split()) for side in sides if side.strip()] if len(sides) > 1 else text.split()
    if len(groups) < 2:
        raise UserError(TOO_FEW_GROUPS)
    for group in groups:
        if not all(group.split(",")):
            raise UserError(EMPTY_NAME.format(group))
    return [group.split(",") for group in groups]
