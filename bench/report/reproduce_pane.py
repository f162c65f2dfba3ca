"""The report's tab "Reproduce": the case and the commands that repeat one violation of a run."""

import base64
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from bench.checkers.fault_coverage import coverage_of
from bench.core.case import Case, Rounds
from bench.core.verdict import CheckResult, signature
from bench.core.violation import is_covered
from bench.replays.violations import stored_violation
from bench.report import terminal
from bench.report.run_view import RunView
from bench.runs.store import RunState


class Attachment(NamedTuple):
    """A case file that the page embeds, so that the page alone is enough to reproduce the run."""

    file: Path
    base64: str


class ReproducePane(NamedTuple):
    attachment: Attachment | None
    commands: dict[str, str]
    """The shell commands by their purpose."""
    other_target: str
    """The signature of the violation that the commands look for, if that is not the pane's own. Otherwise ""."""


def reproduce_pane(view: RunView, violation: CheckResult | None, number: int) -> ReproducePane:
    """Return the pane for the report's violation with this `number`, or for a run without a violation."""
    case = view.case
    name = view.run.manifest.name
    target = view.replay_target
    is_target = violation is None or (target is not None and signature(target) == signature(violation))
    if case is None or case.applications or view.run.secrets().within(case.to_json()):
        other_target = str(signature(target)) if target and not is_target else ""
        return ReproducePane(None, dict(_commands(view, None, view.run.folder)), other_target)
    file = Path(f"{name}.json")
    test_source = view.run.folder
    if violation and case.violation and not is_target:
        case = _case_for(violation, case, view)
        file = Path(f"{name}-{number}.json")
        test_source = file
    attachment = Attachment(file, base64.b64encode(case.to_json()).decode())
    return ReproducePane(attachment, dict(_commands(view, file, test_source)), "")


def _case_for(violation: CheckResult, case: Case, view: RunView) -> Case:
    """Return a copy of the run's case that looks for `violation` instead of its own."""
    assert case.violation is not None
    ignored = [name for name in case.violation.ignored if not is_covered(str(signature(violation)), [name])]
    if view.replay_target is None:  # The case's builds are those of a failure that this run does not have.
        case = case.with_violation(None)
    wanted = stored_violation(violation, view.evidence.derive(coverage_of), ignored)
    return structs.replace(case.with_violation(wanted), found=None)


def _commands(view: RunView, attached: Path | None, test_source: Path) -> Iterator[tuple[str, str]]:
    """Yield (purpose, shell command) to suggest. `attached` names the case file that the page embeds, if any."""
    run = view.run
    manifest = run.manifest
    repeat = terminal.replay_command_for(attached, manifest) if attached else terminal.repeat_command(run)
    if repeat and not (view.case and view.case.applications):
        yield "to reproduce", repeat
    if run.state is RunState.ENDED and manifest.verdict is None:
        yield "to check the run", terminal.command("check", run.folder)
    if view.has_steps:
        yield "to keep it as a test", terminal.command("show", test_source, "--as-test")
    elif attached and view.case and isinstance(view.case.body, Rounds) and view.violations:
        yield "to shrink the case", terminal.shrink_command_for(attached, manifest)
