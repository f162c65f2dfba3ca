"""Detection of clients that wait past their own timeout, which is a bug in the client."""

from __future__ import annotations

import math

from bench.core.evidence import SCENARIO_END, Evidence

MARGIN_S = 2.0
"""Allowance for a busy machine."""


def hung_client_reason(evidence: Evidence) -> str | None:
    """Describe a hung client, or return None. Its missing responses are not the nodes' fault."""
    end_s = next((record["at_s"] for record in evidence.timeline if record["event"] == SCENARIO_END), 0.0)
    timeout_s = evidence.settings.client_timeout_s
    for operation in evidence.history:
        waited_s = end_s - operation.invoked_s
        if math.isinf(operation.completed_s) and waited_s > timeout_s + MARGIN_S:
            problem = f"client {operation.client} waited {waited_s:.0f} s for a response from {operation.node}"
            return f"{problem}, past its timeout of {timeout_s:g} s; set that timeout on its connection"
    return None
