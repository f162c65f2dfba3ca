"""The models of a disk, and the result of a power loss."""

from dataclasses import dataclass, field
from typing import Literal, NamedTuple

DiskModel = Literal["ext4", "posix"]
"""The rules for what survives a power loss, besides the synced data.

* ext4: the names at the journal's last commit, and a prefix of each file's unsynced sectors.
* posix: the names at each folder's last sync, and any of the unsynced blocks.
"""


class TornWrite(NamedTuple):
    """An unsynced write at the file offset `start`, of which only a part has survived a power loss."""

    start: int
    written_bytes: int
    survived_bytes: int
    file_bytes: int
    """The size of the file afterwards. Past the bytes that have survived, it may end in zeros."""


@dataclass
class DataLoss:
    """The effect of a power loss on a folder. Files are named relative to it."""

    files: int = 0
    lost_bytes: dict[str, int] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    """The files that had changed since their last sync but were left alone, each with the reason."""
    too_large: list[str] = field(default_factory=list)
    undone: list[str] = field(default_factory=list)
    """The names whose creation, removal or renaming was lost."""
    torn: dict[str, TornWrite] = field(default_factory=dict)
