"""Silent damage to the files of a stopped program, as from a failing disk."""

import math
import random
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

from faults.disk.own_files import OwnFiles, data_files, require_inside
from faults.disk.tracked_file import BLOCK_BYTES, ZEROS, writable
from faults.nodes import Damage


class DamagedRange(NamedTuple):
    """The damaged bytes of a file. `file` is relative to the node's data folder."""

    file: str
    offset: int
    length: int


def damage_file(folder: Path, damage: Damage, pattern: str, rng: random.Random) -> DamagedRange | None:
    """Damage one file whose name, or path in `folder`, matches the glob `pattern`. Return None if no match has data.

    The damage always hits a byte that is not zero, because most of a preallocated log is never read. Larger files are
    more likely to be chosen. A file with a hard link outside the node's folder, the parent of `folder`, is first
    replaced with a copy. Raises OSError, and UserError if `folder` is a link that leads out of the node's folder.
    """
    require_inside(folder, folder.parent)
    used: dict[Path, dict[int, int]] = {}
    for path in _matching_files(folder, pattern):
        if blocks := _used_blocks(path):
            used[path] = blocks
    if not used:
        return None
    file_weights = [math.sqrt(sum(blocks.values())) for blocks in used.values()]
    (path,) = rng.choices(list(used), file_weights)
    (start,) = rng.choices(list(used[path]), list(used[path].values()))
    own = OwnFiles(folder.parent)
    if path not in own:
        own.replace_with_copy(path)
    size = path.stat().st_size
    with writable(path), path.open("r+b") as file:
        file.seek(start)
        block = file.read(BLOCK_BYTES)
        within = rng.choice([index for index, byte in enumerate(block) if byte])
        offset = start if damage is Damage.ZERO else start + within
        file.seek(offset)
        if damage is Damage.TRUNCATE:
            new_size = file.truncate()
            length = size - new_size
        else:
            bit = 1 << rng.randrange(8)
            replacement = bytes([block[within] ^ bit]) if damage is Damage.FLIP else bytes(len(block))
            length = file.write(replacement)
    return DamagedRange(str(path.relative_to(folder)), offset, length)


def _matching_files(folder: Path, pattern: str) -> list[Path]:
    files = sorted(data_files(folder))
    return [
        path for path in files if fnmatchcase(str(path.relative_to(folder)), pattern) or fnmatchcase(path.name, pattern)
    ]


def _used_blocks(path: Path) -> dict[int, int]:
    """Return the number of non-zero bytes in each block that has any, by offset."""
    used = {}
    offset = 0
    with path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            if not ZEROS.startswith(block):
                used[offset] = len(block) - block.count(0)
            offset += BLOCK_BYTES
    return used
