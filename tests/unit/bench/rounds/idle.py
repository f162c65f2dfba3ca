"""A user's file with a round that injects nothing."""

from bench.rounds import Steering, fault_round


@fault_round(needs=[])
def idle(steer: Steering) -> None:
    """Let the load run."""
    steer.wait_for_writes(100)
