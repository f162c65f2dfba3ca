"""A check that a folder can hold the data of nodes.

To undo a removal in a power loss, the bench keeps each file of a node open. A local file system hides that from the
node. FUSE and NFS keep the deleted file under another name, so etcd finds a folder that should be empty in use, and
panics. Other shared folders lose the open file, or refuse to rename its folder. The check tries these operations
instead of reading the type of the mount, because drivers of one type differ.
"""

import os
import tempfile
from pathlib import Path


def why_unsuitable(folder: Path) -> str | None:
    """Return how the folder mishandles open files, or None if it does not. Raises OSError if it is not writable."""
    with tempfile.TemporaryDirectory(prefix=".probe-", dir=folder, ignore_cleanup_errors=True) as name:
        old = Path(name, "old")
        old.mkdir()
        with (old / "file").open("w+b") as file:
            try:
                new = old.rename(old.with_name("new"))
                (new / "file").unlink()
                if any(new.iterdir()):
                    return "its file system keeps a deleted file in its folder while the file is open"
                os.close(os.open(f"/dev/fd/{file.fileno()}", os.O_RDONLY))
                os.fstat(file.fileno())
            except OSError as error:
                return f"its file system cannot move and delete an open file ({error.strerror})"
    return None
