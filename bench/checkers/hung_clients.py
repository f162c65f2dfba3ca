"""Whether a client hung: it waited for an answer for longer than its own timeout, which is a mistake in its code."""

from __future__ import annotations

import math

from bench.core.evidence import SCENARIO_END, Evidence

MARGIN_S = 2.0
"""How late a client may return after its timeout, on a busy machine."""


def hanging(evidence: Evidence) -> str | None:
    """Why nodes are not to blame for requests without an answer, if a client hung."""
    over_s = next((record["at_s"] for record in evidence.timeline if record["event"] == SCENARIO_END), 0.0)
    timeout_s = evidence.settings.client_timeout_s
    for operation in evidence.history:
        waited_s = over_s - operation.invoked_s
        if math.isinf(operation.completed_s) and waited_s > timeout_s + MARGIN_S:
            what = f"client {operation.client} waited {waited_s:.0f} s for an answer from {operation.node}"
            return f"{what}, past its timeout of {timeout_s:g} s; set that timeout on its connection"
    return None
