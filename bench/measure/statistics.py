"""A summary of many timings, as count, median, 99th percentile and worst; and how sure a rate is. Pure."""

from __future__ import annotations

import math


def wilson(hits: int, tries: int) -> tuple[float, float]:
    """Between which rates the true one lies with 95% certainty, if `hits` of `tries` hit (Wilson's interval)."""
    if not tries:
        return 0.0, 1.0
    z = 1.96
    middle = hits + z * z / 2
    spread = z * math.sqrt(hits * (tries - hits) / tries + z * z / 4)
    return max(0.0, (middle - spread) / (tries + z * z)), min(1.0, (middle + spread) / (tries + z * z))
