"""The checks during a run read the whole history only after a sign of a violation."""

import pytest

from bench.checkers.crashes import no_node_crashes
from bench.core.evidence import Evidence
from bench.core.operations import Leave, Operation, Outcome, Response
from bench.core.timeline import Exited, Started
from bench.core.verdict import CheckResult, Verdict
from bench.runs.checking import violations_so_far


@pytest.mark.parametrize(("removed", "verdicts", "most_read"), [("n1", [], 0), ("n3", [Verdict.CRASH], 1)])
def test_an_old_exit_causes_a_full_check_unless_its_node_was_removed(
    removed: str, verdicts: list[Verdict], most_read: int
) -> None:
    leave = Operation(0, "n2", Leave(removed), Response(Outcome.OK), 10, 11)
    evidence = Evidence((leave,), {}, (Started(0, "n1"), Exited(12, "n1", 0)))
    lengths = []

    def other_check(given: Evidence) -> CheckResult:
        lengths.append(len(given.history))
        return CheckResult("other_check", Verdict.VALID, "it holds")

    found = violations_so_far([other_check, no_node_crashes], evidence, since_s=1000)
    assert [result.verdict for result in found] == verdicts
    assert max(lengths) == most_read
