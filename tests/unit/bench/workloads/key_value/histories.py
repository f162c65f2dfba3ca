"""Builders of operations for hand-made histories of the key "k"."""

from __future__ import annotations

from bench.core.operations import Operation, Outcome, Request, Response
from bench.workloads.key_value.requests import Freshness, Get

NOT_KNOWN = Response(Outcome.UNKNOWN, "ReadTimeout")
MISMATCH = Response(Outcome.FAILED, "cas mismatch")


def at(at_s: float, request: Request, response: Response, *, node: str = "n1", lasts_s: float = 0.1) -> Operation:
    return Operation(0, node, request, response, at_s, at_s + lasts_s)


def done(at_s: float, request: Request, index: int | None, *, node: str = "n1", lasts_s: float = 0.1) -> Operation:
    """Return a write that was acknowledged at this log index."""
    return at(at_s, request, Response(Outcome.OK, modify_index=index), node=node, lasts_s=lasts_s)


def linearizable_read(
    at_s: float, value: str | None, *, node: str = "n2", by: Freshness = Freshness.LINEARIZABLE
) -> Operation:
    return at(at_s, Get("k", by), Response(Outcome.OK, result=value), node=node)


def stale_read(at_s: float, value: str | None, node: str = "n2") -> Operation:
    return linearizable_read(at_s, value, node=node, by=Freshness.STALE)
