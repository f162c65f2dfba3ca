"""Errors for problems that a user can fix."""

import difflib
import errno
import re
from collections.abc import Collection

DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
MAX_REASON_LENGTH = 200
"""The limit on a reason that may quote a line of a file, which can have any length."""


class UserError(ValueError):
    """A problem that the user can fix, such as a wrong name, a damaged file or a missing program.

    The message is one line: `what failed: why; what to do`. The command line prints it without a traceback and exits
    with status 2. It is a ValueError so that msgspec adds the position of an invalid field.
    """


class UserCodeError(Exception):
    """A user's Python file raised while it was loaded. The message is the traceback, without the bench's frames."""


def error_at_line(number: int, reason: str) -> UserError:
    """Return the error for a line of a file. The reason may quote the file, so it is shortened and made printable."""
    shortened = reason.strip()[:MAX_REASON_LENGTH]
    return UserError(f"line {number}: {printable(shortened)}")


def without_colours(text: str) -> str:
    return re.sub(r"\x1b\[[0-9;]*m", "", text)


def printable(line: str) -> str:
    """Remove colours, and replace other control characters with "?". A terminal would obey them."""
    plain = without_colours(line)
    return "".join(char if char.isprintable() or char == "\t" else "?" for char in plain)


def require_known(kind: str, name: str, known: Collection[str]) -> str:
    """Return `name` if it is in `known`, or raise a UserError with suggestions. `kind` is its noun, such as "port"."""
    if name in known:
        return name
    if similar := difflib.get_close_matches(name, known):
        hint = f"did you mean {', '.join(similar)}?"
    else:
        hint = f"there are {', '.join(known) or 'none'}"
    raise UserError(f"there is no {kind} {name!r}; {hint}")


def require_utf8(path: object) -> None:
    """Raise UserError if the path has bytes that are not UTF-8, which JSON files cannot store."""
    name = str(path).encode(errors="surrogateescape")
    if name.decode(errors="replace").encode() != name:
        shown = name.decode(errors="backslashreplace")
        raise UserError(f"cannot use {shown}: the path is not UTF-8; rename the folder or file, or use another")


def describe_os_error(error: OSError) -> str | None:
    """Describe an OS error and what to do about it in one line. Return None if it may be a bug in the bench."""
    if error.errno == errno.EMFILE:
        return "too many open files; raise the limit with ulimit -n, or use fewer nodes and clients"
    if error.errno in DISK_FULL_ERRNOS:
        return f"{error.strerror}; make room, or set BENCH_RUNS to another folder; earlier runs are intact"
    if isinstance(error, FileNotFoundError) and error.filename is None:
        # Only tempfile raises FileNotFoundError without a filename.
        return f"{error.strerror}; set TMPDIR to a folder that can be written"
    if error.filename is not None:
        return f"cannot use {error.filename}: {error.strerror}"
    return None
