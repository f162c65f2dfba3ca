"""Errors that a user can mend: one line that says how, and exit status 2."""

from __future__ import annotations

import contextlib
import signal
import sys
from collections.abc import Iterator

import click

from faults.errors import UserCodeError, UserError, describe_os_error
from faults.signals import interrupting

KILLED = 128
"""What shells add to a signal's number for an exit status. Not 1, which would blame the nodes."""


@contextlib.contextmanager
def reporting_errors() -> Iterator[None]:
    """Turn the errors a user can mend into a line on stderr. A bug of ours keeps its traceback; a mistake in a user's
    own file is shown as Python shows it. SIGTERM and SIGHUP end a command as Ctrl-C does."""
    try:
        with interrupting():
            yield
    except click.UsageError as error:
        where = f"; see {error.ctx.command_path} --help" if error.ctx else ""
        _say(f"{error.format_message().rstrip('.')}{where}")
        sys.exit(2)
    except KeyboardInterrupt as error:
        number = next(iter(error.args), signal.SIGINT)
        by = "" if number == signal.SIGINT else f" by {signal.Signals(number).name}"
        # After SIGHUP there may be no terminal to write to.
        with contextlib.suppress(OSError):
            _say(f"interrupted{by}")
        sys.exit(KILLED + number)
    except UserCodeError as error:
        click.echo(str(error), err=True)
        sys.exit(2)
    except UserError as error:
        _say(str(error))
        sys.exit(2)
    except OSError as error:
        if (message := describe_os_error(error)) is None:
            raise
        _say(message)
        sys.exit(2)


def _say(message: str) -> None:
    click.echo(f"bench: {message}", err=True)
