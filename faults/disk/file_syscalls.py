"""The syscalls that change or sync a program's files, apart from writes.

A kill at a random time rarely falls between two such calls, so a fault can wait for one (`faults.kinds.Trigger`).
"""

import re
from typing import NamedTuple

CALL_KINDS = ("create", "sync", "rename", "link", "remove", "truncate", "allocate", "mkdir")
DESTRUCTIVE_KINDS = ("rename", "remove", "truncate")
"""The calls that destroy the old state of a file. A crash next to one is the most likely to do harm."""
VARYING = re.compile(
    r"[\dA-Fa-f]{8}(-[\dA-Fa-f]{4}){3}-[\dA-Fa-f]{12}"  # a UUID
    r"|(?<![A-Za-z\d])(?=[A-Fa-f]*\d)[\dA-Fa-f]+(?![A-Za-z\d])"  # a hexadecimal number
    r"|(?<![A-Za-z\d])(?=[A-Za-z\d]*[A-Z]\d|[A-Za-z\d]*[a-z\d][A-Z])[A-Za-z\d]{6,}"  # a random name
    r"|(?<=tmp)\w{6,}"  # a name from mkstemp
    r"|\d+"
)
"""The parts of file names that differ between runs."""


class FileSyscall(NamedTuple):
    """A call of one of the `CALL_KINDS`. Its paths are relative to the data folder; only rename and link have two."""

    kind: str
    paths: tuple[str, ...]

    def __str__(self) -> str:
        return " ".join((self.kind, *self.paths))

    @property
    def pattern(self) -> str:
        """The call without the parts that vary between runs, as in ``rename snap/*.tmp snap/*.snap``."""
        return VARYING.sub("*", str(self))
