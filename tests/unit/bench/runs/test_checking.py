"""The checks during a run read the whole history only after a sign of a violation."""

import pytest

from bench.checkers.crashes import no_node_crashes
from bench.checkers.outages.liveness import healthy_majority_is_available
from bench.core.evidence import Evidence
from bench.core.operations import Leave, Operation, Outcome, Response
from bench.core.timeline import Exited, Killed, Started, Status
from bench.core.verdict import CheckResult, Verdict
from bench.runs.checking import violations_so_far
from bench.workloads.key_value.requests import Put
from tests.unit.bench.records import NODES

OK = Response(Outcome.OK)


@pytest.mark.parametrize(("removed", "verdicts"), [("n1", []), ("n3", [Verdict.CRASH])])
def test_an_old_exit_causes_a_full_check_unless_its_node_was_removed(removed: str, verdicts: list[Verdict]) -> None:
    old_write = Operation(0, "n2", Put("k", "v"), OK, 8, 9)
    leave = Operation(0, "n2", Leave(removed), OK, 10, 11)
    evidence = Evidence((old_write, leave), {}, (Started(0, "n1"), Exited(12, "n1", 0)))
    read: set[Operation] = set()

    def other_check(given: Evidence) -> CheckResult:
        read.update(given.history)
        return CheckResult("other_check", Verdict.VALID, "it holds")

    found = violations_so_far([other_check, no_node_crashes], evidence, since_s=1000)
    assert [result.verdict for result in found] == verdicts
    assert (old_write in read) == bool(verdicts)


@pytest.mark.parametrize(("outcome", "verdicts"), [(Outcome.UNKNOWN, [Verdict.OUTAGE]), (Outcome.OK, [])])
def test_a_majority_of_the_remaining_members_must_serve_long_after_a_removal(
    outcome: Outcome, verdicts: list[Verdict]
) -> None:
    leave = Operation(0, "n1", Leave("n4"), OK, 5, 6)
    response = Response(outcome)
    writes = [Operation(1, node, Put("k", "v"), response, at_s, at_s + 0.5) for at_s in range(60, 75) for node in NODES]
    starts = [Started(0, node) for node in (*NODES, "n4")]
    timeline = *starts, Status(6, "n1", 6, "Leader", 1, voters=tuple(NODES)), Killed(7, "n4"), Killed(50, "n3")
    found = violations_so_far([healthy_majority_is_available], Evidence((leave, *writes), {}, timeline), since_s=70)
    assert [result.verdict for result in found] == verdicts
