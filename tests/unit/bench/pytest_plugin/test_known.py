"""A case file that is marked as a known finding."""

import pytest
from msgspec.structs import replace

from bench.core.violation import Causes, FailureSignature, Precondition, StoredViolation
from bench.runs.runner import run_case
from tests.round_cases import case_of, write_rounds
from tests.unit.bench.pytest_plugin.sessions import run

PANIC = StoredViolation(
    verdict="CRASH",
    signature=FailureSignature("crash (panic: no log)"),
    precondition=Precondition(),
    reproduced=20,
    attempts=20,
)


@pytest.mark.parametrize(
    ("name", "causes", "outcome", "line"),
    [
        ("panic[ends]", Causes(), "xfailed", "XFAIL*known: ticket 7"),
        ("panic[ends]", Causes(message="another"), "failed", "FAILED*"),
        ("two_panics", Causes(), "failed", "FAILED*"),
        ("harmless", Causes(), "passed", "*the known finding was not seen (ticket 7); *replay*"),
    ],
)
@pytest.mark.usefixtures("light_load")
def test_only_its_own_violation_is_an_expected_failure(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, name: str, causes: Causes, outcome: str, line: str
) -> None:
    # Only on real processes does a stored rate count.
    monkeypatch.setattr("bench.pytest_plugin.runs.fetch", lambda *_: None)
    monkeypatch.setattr(
        "bench.pytest_plugin.cases.run_case",
        lambda case, **options: run_case(case, **options | {"backend": "simulated"}),
    )
    case = replace(case_of(name), violation=replace(PANIC, causes=causes), known="ticket 7")
    (pytester.path / "panic.case.json").write_bytes(case.to_json())
    write_rounds(pytester.path)
    result = run(pytester, "", "--cluster-backend=live", "-ra", "-W", "default::UserWarning", "panic.case.json")
    assert result.parseoutcomes().keys() - {"warnings"} == {outcome}
    result.stdout.fnmatch_lines([line])
