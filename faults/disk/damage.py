"""Silent damage to the files of a stopped program, as from a failing disk."""

import math
import random
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import NamedTuple

from faults.nodes import Damage

BLOCK_BYTES = 4096
ZEROS = bytes(BLOCK_BYTES)


class Damaged(NamedTuple):
    """The place of a damage. `file` is relative to the folder."""

    file: str
    offset: int
    length: int


def damage_file(folder: Path, damage: Damage, pattern: str, rng: random.Random) -> Damaged | None:
    """Damage one file whose name, or path within `folder`, matches the wildcard. Return None if none has any data.

    The damage always hits a byte that is not zero, because most of a preallocated log is never read. Larger files are
    more likely to be chosen. Raises OSError.
    """
    files = (path for path in sorted(folder.rglob("*")) if path.is_file() and not path.is_symlink())
    named = (it for it in files if fnmatchcase(str(it.relative_to(folder)), pattern) or fnmatchcase(it.name, pattern))
    used = {path: blocks for path in named if (blocks := _used_blocks(path))}
    if not used:
        return None
    (path,) = rng.choices(list(used), [math.sqrt(sum(blocks.values())) for blocks in used.values()])
    (start,) = rng.choices(list(used[path]), list(used[path].values()))
    status = path.stat()
    path.chmod(status.st_mode | 0o200)  # Some programs make finished files read-only.
    with path.open("r+b") as file:
        file.seek(start)
        block = file.read(BLOCK_BYTES)
        within = rng.choice([index for index, byte in enumerate(block) if byte])
        offset = start if damage is Damage.ZERO else start + within
        file.seek(offset)
        if damage is Damage.TRUNCATE:
            length = status.st_size - file.truncate()
        else:
            flipped = bytes([block[within] ^ 1 << rng.randrange(8)])
            length = file.write(flipped if damage is Damage.FLIP else bytes(len(block)))
    path.chmod(status.st_mode)
    return Damaged(str(path.relative_to(folder)), offset, length)


def _used_blocks(path: Path) -> dict[int, int]:
    """Return the number of bytes that are not zero, by the offset of each block that has any."""
    with path.open("rb") as file:
        blocks = enumerate(iter(partial(file.read, BLOCK_BYTES), b""))
        return {
            n * BLOCK_BYTES: used for n, block in blocks if block != ZEROS and (used := len(block) - block.count(0))
        }
