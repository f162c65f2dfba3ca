"""The result of one step of `doctor --system`, which tests a system config."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from bench.core.verdict import CheckResult
from faults.errors import UserError


class StepResult(NamedTuple):
    step: str
    """The name of the step, such as "finds the leader"."""
    state: Literal["ok", "skipped", "failed"]
    summary: str
    evidence: Sequence[str] = ()
    """The requests, the responses and a node's last log lines, if the step has failed."""
    advice: str = ""
    """The change that the evidence of a failed step points to, if any."""
    violation: CheckResult | None = None
    """The violation that the step found. A case with the same writes and restarts should reproduce it."""


class StepError(UserError):
    """The failure of a `doctor` step. `node` names the node whose log most likely explains it, if known."""

    def __init__(
        self,
        problem: str,
        advice: str = "",
        evidence: Sequence[str] = (),
        node: str = "",
        violation: CheckResult | None = None,
    ) -> None:
        super().__init__(problem)
        self.advice = advice
        self.evidence = evidence
        self.node = node
        self.violation = violation
