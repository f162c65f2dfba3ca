"""The entries of a system config's `expected`: exits, log lines and outages that are by design.

docs/reference/results.md has examples.
"""

import json
import re
from typing import Annotated, Literal

import msgspec

from bench.core.capabilities import NOT_LIVE
from faults.errors import UserError, require_known
from faults.kinds import KINDS

LEADER_DISK_HANG = "leader_disk_hang"


class Expected(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A rule that declares an exit, outage or log line to be by design. An event must match all fields that are set."""

    exit: int | Literal["hang"] | None = None
    """An exit status, which is negative for a signal. `"hang"` matches a node that does not exit at a graceful stop."""
    outage: Annotated[float, msgspec.Meta(gt=0, le=86_400)] | Literal["any"] | None = None
    """The longest outage, in seconds. Only `"any"` matches an outage that does not end by itself."""
    log: str = ""
    """A regular expression for a line of the log. With `exit` or `outage`, it is the line that announces the event."""
    fault: str = ""
    """A kind of fault, such as `"shutdown"`, that must be active or have just ended. `"leader_disk_hang"` is
    narrower than `"slow_disk"`: it matches only an outage that lasts while the leader's disk hangs."""
    until: Literal["service", "restart"] = "service"
    """How long a match of `log` applies: until its node serves again, or until it restarts. Use `"restart"` if a broken
    node still forwards requests. If the recovery phase then fails, it restarts that node.
    """

    def __post_init__(self) -> None:
        if self.exit is not None and self.outage is not None:
            raise UserError("an entry has both exit and outage; make it two entries")
        if self.exit is None and self.outage is None and not self.log:
            raise UserError('an entry needs exit, outage or log, as in { exit = 1, fault = "shutdown" }')
        if self.fault and not (self.outage and self.fault == LEADER_DISK_HANG):
            require_known("fault", self.fault, [kind for kind in KINDS if kind not in NOT_LIVE])
        require_pattern(self.log)

    def __str__(self) -> str:
        """Return the entry as TOML."""
        fields = msgspec.to_builtins(self).items()
        assignments = [f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in fields]
        return "{ " + ", ".join(assignments) + " }"


def require_pattern(pattern: str) -> None:
    """Raise UserError unless the pattern is a regular expression."""
    try:
        re.compile(pattern)
    except re.error as error:
        raise UserError(f"`{pattern}` is not a regular expression: {error}") from None
