"""For each round on connections, the bug of the toy `quorum` that it must find."""

from typing import NamedTuple

from bench.core.verdict import Verdict


class Control(NamedTuple):
    bug: str
    verdict: Verdict = Verdict.OUTAGE
    served_by: str = "all"
    turns: int = 1


CONTROLS = {
    "long_cut": Control("blocking_connect"),
    "power_cycle": Control("one_connection"),
    "forgotten_connections": Control("no_deadline"),
    "lagging_follower[bandwidth] + late_connection": Control("late_close", served_by="leader"),
    "reset_connections": Control("reset_is_failure", Verdict.INVALID, served_by="leader", turns=6),
    "one_port_dies": Control("trusts_heartbeats", Verdict.INVALID),
}
