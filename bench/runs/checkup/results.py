"""The result of one step of a checkup."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from faults.errors import UserError


class StepResult(NamedTuple):
    step: str
    """What the system was to do, such as "finds the leader"."""
    state: Literal["ok", "skipped", "failed"]
    summary: str
    evidence: Sequence[str] = ()
    """Of a failure, the requests, the responses and the last lines of a node's log."""
    advice: str = ""
    """Of a failure, what to change."""


class StepError(UserError):
    """A step has failed. `node` is the one whose log is most likely to say why, if that is known."""

    def __init__(self, problem: str, advice: str, evidence: Sequence[str] = (), node: str = "") -> None:
        super().__init__(problem)
        self.advice = advice
        self.evidence = evidence
        self.node = node
