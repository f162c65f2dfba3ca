"""The `check` command: checks a stored run again, or a history from another tool."""

import contextlib
import gc
import io
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import click

from bench import PROGRAM
from bench.checkers.edn import parse_edn
from bench.checkers.linearizability.models import Call, Model, as_model, register
from bench.commands.check.history_file import check_readings
from bench.commands.common.options import GoDuration, name_option, refuse, system_option
from bench.core.encodings import decode
from bench.core.files import MIB, OUT_OF_MEMORY, read_at_most
from bench.core.verdict import Verdict
from bench.report.console import VERDICT_COLOURS, console, print_lines
from bench.systems.spec import SystemSpec
from bench.workloads.jepsen import key_value as history_formats
from bench.workloads.jepsen.events import NO_RW_REGISTER
from bench.workloads.jepsen.transactions import check_history
from bench.workloads.key_value.linearizability import MODELS, calls_of
from bench.workloads.transactions.checker import LEVELS
from faults.errors import UserError, require_known

T = TypeVar("T")
LIST_APPEND = "list-append"
MODEL_NAMES = ", ".join([*MODELS, LIST_APPEND])
MAX_HISTORY_BYTES = 1024 * MIB
"""About five million operations in Jepsen's EDN. The check takes about five times as much memory."""


def _is_file(run: str) -> bool:
    return os.path.exists(run) and not Path(run).is_dir()  # noqa: PTH110  Path.exists raises for a long name.


@click.command("check", epilog=f"Example: {PROGRAM} check history.edn --model register")
@click.argument("run", metavar="[RUN|FILE]", required=False)
@system_option
@click.option("--model", help=f"The model for a FILE: {MODEL_NAMES} or FILE.py::NAME. The default is kv.")
@click.option("--initial", metavar="VALUE", help="The initial value of each register, in EDN. The default is nil.")
@click.option("--isolation", metavar="LEVEL", help=f"The level for {LIST_APPEND}: {', '.join(LEVELS)}.")
@click.option("--for", "limit_ms", type=GoDuration(), default="1m", show_default=True, help="Time limit for a FILE.")
@click.option("--to", type=click.Choice(list(history_formats.WRITERS)), help="Only print the history in this format.")
@name_option
def check_command(
    run: str | None,
    system: SystemSpec | None,
    model: str | None,
    initial: str | None,
    isolation: str | None,
    limit_ms: int,
    to: str | None,
    name: str,
) -> None:
    """Check a run, or a history for linearizability or isolation.

    RUN is an ID from `runs`, a run's folder, or `last`. The default is the running cluster, or else `last`.

    FILE is Jepsen's EDN, JSON, history.txt or log, Porcupine's key-value text, or the history.jsonl of a run.
    """
    is_file = run is not None and _is_file(run)
    if not is_file:
        from bench.commands.common import run_check  # Slow to import.

    if run is None:
        run = run_check.default_run(name)
    else:
        refuse(f"selects a running cluster, and conflicts with {run}; use one of them", "--name")
    if model == "rw-register":
        raise UserError(NO_RW_REGISTER)
    if model != register.name:
        refuse("is for --model register; pass that too, or leave it out", "--initial")
    if (model == LIST_APPEND) != (isolation is not None):
        levels = ", ".join(LEVELS)
        raise UserError(f"--model {LIST_APPEND} and --isolation need each other; pass both, with one of {levels}")
    if is_file or to:
        refuse("is for checking a stored run; leave it out", "--system")
    if not is_file or to or isolation:
        refuse("is for checking a file for linearizability; leave it out", "--for")
    if to is not None:
        refuse("conflicts with --to, which checks nothing; use one of them", "--model")
        calls = _read_history(run) if is_file else calls_of(run_check.find_run(run).evidence().history)
        for line in history_formats.WRITERS[to](calls):
            click.echo(line)
        return
    if is_file and isolation is not None:
        verdict = _check_transactions(run, isolation)
    elif is_file:
        chosen = _find_model(model or "kv") if initial is None else _register_with(initial)
        verdict = _check_history(run, chosen, limit_ms / 1000)
    elif model is not None:
        raise UserError(f"--model is for a file with a history, and {run} is not a file")
    else:
        verdict = run_check.check_run(run_check.find_run(run), system)
    sys.exit(verdict.exit_status)


def _check_history(file: str, model: Model, seconds: float) -> Verdict:
    # A history and its search are millions of objects without reference cycles. A user's model may have some.
    with console().status("checking"), _without_gc() if model.operations else contextlib.nullcontext():
        readings = _parse_file(file, lambda text: history_formats.readings(text, model))
        verdict, reason, details = check_readings(readings, model, seconds)
        del readings  # Otherwise the first collection visits every call.
    return _print_result(verdict, reason, details)


def _check_transactions(file: str, isolation: str) -> Verdict:
    require_known("isolation level", isolation, LEVELS)
    result = _parse_file(file, lambda text: check_history(text, isolation))
    details = (line for anomaly in result.anomalies for line in anomaly.lines())
    return _print_result(result.verdict, result.reason, details)


def _print_result(verdict: Verdict, reason: str, details: Iterable[str]) -> Verdict:
    out = console()
    for line in details:
        print_lines(out, f"  {line}")
    print_lines(out, f" {reason}", beside=f"[{VERDICT_COLOURS[verdict]}]{verdict}[/]")
    return verdict


def _read_history(file: str) -> list[Call]:
    return _parse_file(file, lambda text: history_formats.read(_lines(text)))


def _lines(text: str) -> Iterable[str]:
    return io.StringIO(text, newline=None)


@contextlib.contextmanager
def _without_gc() -> Iterator[None]:
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _parse_file(file: str, parse: Callable[[str], T]) -> T:
    try:
        with _without_gc():
            return parse(decode(read_at_most(Path(file), MAX_HISTORY_BYTES)))
    except MemoryError:
        raise UserError(f"{file}: {OUT_OF_MEMORY}") from None
    except UserError as error:
        raise UserError(f"{file}: {error}") from error


def _register_with(initial: str) -> Model:
    try:
        ((_, value),) = parse_edn([(1, initial)])
    except (UserError, ValueError):
        raise UserError(f"--initial {initial!r} is not one value in EDN; pass one such as 0 or '\"text\"'") from None
    return replace(register, initial=value)


def _find_model(argument: str) -> Model:
    from bench.core.user_code.loading import execute_file  # Slow to import.

    file, _, name = argument.rpartition("::")
    model = getattr(execute_file(Path(file).absolute()), name, None) if file else MODELS.get(name)
    if not isinstance(model, Model | type):
        what = f"{file} has no Model called {name}" if file else f"there is no model {name}"
        raise UserError(f"{what}; there are {MODEL_NAMES}, and FILE.py::NAME for your own")
    try:
        return as_model(model)
    except Exception as error:
        raise UserError(f"cannot use {argument}: {error!r}; define init(self) and step(self, state, call)") from error
