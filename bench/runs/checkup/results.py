"""The result of one step of a checkup."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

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
    is_violation: bool = False
    """Whether the system has lost a write, or has broken another rule of the contract."""


class StepError(UserError):
    """A step has failed. `node` is the one whose log is most likely to say why, if that is known."""

    def __init__(self, problem: str, advice: str = "", evidence: Sequence[str] = (), node: str = "") -> None:
        super().__init__(problem)
        self.advice = advice
        self.evidence = evidence
        self.node = node


class StepViolationError(StepError):
    """A step has shown a violation, which a case of the checkup's writes and restarts should repeat."""
