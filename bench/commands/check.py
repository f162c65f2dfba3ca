"""The `check` command: checks a stored run again, or a history from another tool."""

import gc
import io
import os
import re
import sys
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import click

from bench import PROGRAM
from bench.checkers.edn import parse_edn
from bench.checkers.linearizability.models import Call, Model, as_model, register
from bench.commands.common.options import GoDuration, name_option, refuse, system_option
from bench.control import registry
from bench.control.client import find, send_command
from bench.control.registry import DEFAULT_NAME
from bench.core.encodings import decode
from bench.core.files import MIB, OUT_OF_MEMORY, read_at_most
from bench.core.verdict import Verdict, combined, distinct_violations
from bench.report import terminal
from bench.report.console import VERDICT_COLOURS, console, describe_split_brain, print_lines
from bench.runs import interactive, store
from bench.runs.checking import recheck
from bench.runs.folders import runs_path
from bench.runs.history_file import check_readings
from bench.runs.manifest import RunKind, code_digest
from bench.runs.store import RunState, StoredRun
from bench.systems.spec import SystemSpec
from bench.workloads import default_workload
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
"""About five million operations in Jepsen's EDN. The check takes twelve times as much memory."""


def _default_run(name: str) -> str:
    if name != DEFAULT_NAME or name in registry.starting():
        return find(name).folder
    running = registry.look_up(name)
    if running:
        return running.folder
    latest = store.find(runs_path(), "last")
    notice = f"no cluster is running; checking the last run, {latest.manifest.name} {latest.id}"
    print_lines(console(stderr=True), notice)
    return str(latest.folder)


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

    FILE is Jepsen's EDN or JSON, or the history.jsonl of a run. Except for list-append, it may also be
    Jepsen's log or Porcupine's key-value text.
    """
    if run is None:
        run = _default_run(name)
    else:
        refuse(f"selects a running cluster, and conflicts with {run}; use one of them", "--name")
    is_file = os.path.exists(run) and not Path(run).is_dir()  # noqa: PTH110  Path.exists raises for a long name.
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
        calls = _read_history(run) if is_file else calls_of(store.find(runs_path(), run).evidence().history)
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
        verdict = _check_run(store.find(runs_path(), run), system)
    sys.exit(verdict.exit_status)


def _check_run(run: StoredRun, system: SystemSpec | None) -> Verdict:
    state = run.state
    if state is RunState.RUNNING and run.manifest.kind is not RunKind.UP:
        raise UserError(f"{run.id} is {terminal.outcome(run)}; check it when it has ended")
    own_checks = default_workload(system.definition).checks if system else ()
    out = console()
    with out.status("checking"):
        rechecked = recheck(run, own_checks)
    stored = run.results()
    results = rechecked.all
    verdict = combined(results)
    distinct = distinct_violations(results)
    shown = [found for found in results if not found.is_secondary or found in distinct]
    if distinct:
        evidence = run.evidence()
        shown = [terminal.with_events(found, evidence) if found in distinct else found for found in shown]
    lines = [*terminal.results(shown), *terminal.advice(shown)]
    if run.manifest.kind is RunKind.UP:
        lines = [re.sub(f"^{Verdict.VALID} ", "passed", line) for line in lines]
        if not distinct:
            lines += terminal.service_warnings(run.evidence())
    if stored:
        changed = [found for found in stored.all if found not in results]
        lines += [f"originally {found.verdict} {found.check}: {found.reason}" for found in changed]
    print_lines(out, "\n".join(f"  {line}" for line in lines))
    if run.manifest.machine.code != code_digest():
        print_lines(out, "the run was recorded by another version of the bench")
    comparison = ", same as the stored results" if rechecked == stored else f", originally: {terminal.outcome(run)}"
    if state is RunState.RUNNING:
        print_lines(out, _leaders_note(run))
        comparison = " so far; the cluster is still running"
    elif state is RunState.ENDED and run.manifest.verdict is None:
        comparison = ", checked for the first time"
        if run.manifest.kind is RunKind.UP:
            interactive.store_case(store.with_results(run, rechecked))
    print_lines(out, comparison, beside=f"[{VERDICT_COLOURS[verdict]}]{terminal.verdict_text(run, verdict)}[/]")
    return verdict


def _leaders_note(run: StoredRun) -> str:
    """Return a note if the run's cluster has several leaders now, or does not report its status. Else return ""."""
    clusters = registry.running()
    name = next((name for name in clusters if Path(clusters[name].folder).resolve() == run.folder.resolve()), None)
    if name is None:
        return ""
    try:
        split_brain = describe_split_brain(send_command(name, "status"))
    except UserError as error:
        return f"note: cannot tell which nodes lead now: {error}"
    if not split_brain:
        return ""
    return (
        f"note: {split_brain}; to see whether data was lost, run `heal`, wait until one leader is left, "
        "read back with `get KEY --consistency consistent`, and `check` again"
    )


def _check_history(file: str, model: Model, seconds: float) -> Verdict:
    with console().status("checking"):
        own_functions = not model.operations
        readings = _parse_file(file, lambda text: history_formats.readings(_lines(text), own_functions))
        verdict, reason, details = check_readings(readings, model, seconds)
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


def _parse_file(file: str, parse: Callable[[str], T]) -> T:
    gc.disable()  # A history is millions of objects without reference cycles.
    try:
        return parse(decode(read_at_most(Path(file), MAX_HISTORY_BYTES)))
    except MemoryError:
        raise UserError(f"{file}: {OUT_OF_MEMORY}") from None
    except UserError as error:
        raise UserError(f"{file}: {error}") from error
    finally:
        gc.enable()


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
