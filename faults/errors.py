"""Errors for problems that a user can fix."""


class UserError(ValueError):
    """A problem that the user can fix, such as a wrong name, a damaged file or a missing program.

    The message is one line: `what failed: why; what to do`. The command line prints it without a traceback and exits
    with status 2. It is a ValueError so that msgspec adds the position of an invalid field.
    """


class UserCodeError(Exception):
    """A user's Python file raised while it was loaded. The message is the traceback, without the bench's frames."""


def error_at_line(number: int, reason: str) -> UserError:
    """Return the error for a line of a file. The reason may quote the file, so it is shortened and made printable."""
    printable = "".join(letter if letter.isprintable() else "?" for letter in reason.strip()[:200])
    return UserError(f"line {number}: {printable}")
