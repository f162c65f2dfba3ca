"""Reporting of user errors: one line on stderr, and exit status 2."""

import contextlib
import signal
import sys
import traceback
from collections.abc import Callable, Iterator

import click

from bench.core.files import OUT_OF_MEMORY
from faults.errors import UserCodeError, UserError, describe_os_error, printable
from faults.processes.signals import SIGNAL_EXIT_BASE, interrupting, preserving_interrupt


@contextlib.contextmanager
def reporting_errors(status: Callable[[], int] = lambda: 2) -> Iterator[None]:
    """Print user errors as one line on stderr, and exit with the result of `status`.

    Bugs in the bench and errors in the user's code keep their tracebacks. SIGTERM and SIGHUP act like Ctrl-C. The exit
    status names the signal even if the command caught the interrupt to save its work.
    """
    try:
        with interrupting(), preserving_interrupt():
            yield
    except click.UsageError as error:
        hint = f"; see {error.ctx.command_path} --help" if error.ctx else ""
        problem = error.format_message().replace("\n\t", " ")  # click lists the choices one per line.
        print_error(f"{problem.rstrip('.')}{hint}")
        sys.exit(status())
    except KeyboardInterrupt as error:
        number = error.args[0] if error.args else signal.SIGINT
        by = "" if number == signal.SIGINT else f" by {signal.Signals(number).name}"
        # After SIGHUP there may be no terminal to write to.
        with contextlib.suppress(OSError):
            print_error(f"interrupted{by}")
        sys.exit(SIGNAL_EXIT_BASE + number)
    except UserCodeError as error:
        click.echo(str(error), err=True)
        sys.exit(status())
    except UserError as error:
        print_error(str(error))
        sys.exit(status())
    except MemoryError as error:
        traceback.clear_frames(error.__traceback__)  # Their variables hold the memory that printing needs.
        print_error(OUT_OF_MEMORY)
        sys.exit(status())
    except (click.exceptions.Exit, BrokenPipeError):
        raise  # click handles these.
    except Exception as error:  # noqa: BLE001  Python would exit with 1, which means INVALID.
        message = describe_os_error(error) if isinstance(error, OSError) else None
        if message:
            print_error(message)
        else:
            traceback.print_exc()
        sys.exit(status())


def print_error(message: str) -> None:
    lines = f"bench: {message}".split("\n")
    click.echo("\n".join(printable(line) for line in lines), err=True)
