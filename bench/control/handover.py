"""Private files that pass code, such as a program to start, from a command to a running cluster's process.

The live page has the control API's token, so a request alone must not be able to run anything. It only names a file in
the user's state folder, which nobody else can write. The file is removed when it is read, because it may have secrets.
"""

import contextlib
import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench.control import registry
from faults.errors import UserError

KEY = re.compile(r"[\w-]{1,64}", re.ASCII)
OTHERS_MODE = 0o077


@contextlib.contextmanager
def offered(pid: int, key: str, content: object) -> Iterator[None]:
    """Offer `content` to the cluster process `pid` in a private file during the block. A bad `key` raises UserError."""
    file = _file(pid, key)
    file.unlink(missing_ok=True)  # A command that was killed may have left it.
    try:
        with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as stream:
            json.dump(content, stream)  # Unlike msgspec, this keeps the bytes of a variable that are not UTF-8.
        yield
    finally:
        file.unlink(missing_ok=True)


def take(key: str) -> Any:
    """Read and delete the JSON that `offered` has stored for this process under `key`.

    Raises UserError if the file is missing, or is not private to the current user.
    """
    file = _file(os.getpid(), key)
    refusal = UserError(f"refusing {key}: it can run any code, so the token is not enough; use the command line")
    try:
        descriptor = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError as error:
        raise refusal from error
    with os.fdopen(descriptor) as stream:
        status = os.fstat(descriptor)
        if status.st_uid != os.geteuid() or status.st_mode & OTHERS_MODE:
            raise refusal
        file.unlink(missing_ok=True)
        return json.load(stream)


def _file(pid: int, key: str) -> Path:
    if not KEY.fullmatch(key):
        raise UserError(f"invalid name in {key!r}: use lower-case letters, digits and _")
    return registry.state_folder() / "clusters" / f"{pid}.{key}.handover"
