"""The pace of background clients."""

from raft_bench.api import Rate

MODERATE = Rate(pause_s=0.02, retry_s=0.1)
"""At full speed, the clients would keep two cores busy with refused requests during each election."""
