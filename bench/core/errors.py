"""The errors that a cluster raises."""

from typing import Any

from bench.core.verdict import CheckResult, Verdict
from faults.errors import UserError


class WaitTimeoutError(UserError):
    """A wait on the cluster reached its deadline before its condition came true.

    The message names the condition, and ends with the nodes' last statuses if there are any. A test that
    does not catch this error is FAILED.
    """

    def __init__(self, problem: str, last_status: str = "") -> None:
        super().__init__(f"{problem}. Last status:{last_status}" if last_status else problem)
        self.problem = problem
        """The message without the nodes' statuses."""
        self.application: str | None = None
        """The application whose output or exit was awaited, or None if the wait was for the cluster."""


class DidNotStartError(WaitTimeoutError):
    """A node exited during startup, or is misconfigured. After an exit, the message includes its last output."""


class NodeCrashedError(UserError):
    """A node crashed during a wait, which therefore ended early, or an application exited with an error."""


class ViolationError(Exception):
    """A violated invariant of a simulated run. Its `result` is an INVALID `CheckResult` with the further `fields`."""

    def __init__(self, check: str, reason: str, **fields: Any) -> None:
        super().__init__(check, reason)
        self.result = CheckResult(**{"check": check, "verdict": Verdict.INVALID, "reason": reason, **fields})

    def __str__(self) -> str:
        return f"{self.result.check}: {self.result.reason}"


class FailFastError(BaseException):
    """The exception that stops a replay, or a run with `--keep`, at a violation. It bypasses ``except Exception``."""

    def __init__(self, result: CheckResult) -> None:
        super().__init__(f"{result.verdict} {result.check}: {result.reason}")


class NoDigestError(Exception):
    """The request for a digest (hash) of a node's state failed."""


class NoSuchNodeError(UserError):
    """The name matches no node, no node currently has the role, or the node is down."""


class UnknownNodeError(NoSuchNodeError):
    """The name matches no node and no role, so waiting cannot help."""


class UnsupportedError(UserError):
    """The cluster lacks a required capability."""


class ClusterStoppedError(UserError):
    """The cluster has been stopped and accepts no more requests."""
