"""`replay` loads the stack hooks only for an outage or on request, and says so."""

from pathlib import Path
from typing import Literal

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.violation import FailureSignature, StoredViolation
from bench.systems.stacks.hook_files import NOTE, SWITCH, hooks_requested
from faults.errors import UserError


@pytest.mark.parametrize(
    ("verdict", "variable", "has_hooks"),
    [("OUTAGE", None, True), ("OUTAGE", "0", False), ("CRASH", None, False), ("CRASH", "1", True)],
)
def test_the_hooks_follow_the_variable_or_else_the_violation(
    verdict: Literal["OUTAGE", "CRASH"],
    variable: str | None,
    has_hooks: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def report_hooks(*_: object) -> None:
        raise UserError(f"hooks: {hooks_requested()}")

    monkeypatch.setattr("bench.commands.common.cases.fetch_programs", lambda _: None)
    monkeypatch.setattr("bench.search.case_runner.CaseRunner.run", report_hooks)
    violation = StoredViolation(verdict=verdict, signature=FailureSignature("no writes"), reproduced=6, attempts=6)
    case = Case(system="etcd", body=Rounds(rounds=(PlannedRound("long_cut"),)), violation=violation)
    file = tmp_path / "case.json"
    file.write_bytes(case.to_json())
    output = CliRunner().invoke(cli, ["replay", str(file)], env={SWITCH: variable}).output
    assert f"hooks: {has_hooks}" in output
    assert (NOTE in output) == has_hooks
