"""The ground truth of a run, from the store's own records. This module uses no code of the bench."""

import json
import math
from collections import defaultdict
from collections.abc import Iterator
from enum import Enum
from pathlib import Path
from typing import Any

from tests.acceptance.sample.store import ABSENT, OK, REFUSED, UNAVAILABLE

Event = dict[str, Any]

SEQUENTIAL_KEYS = {"price", "stock", "key0", "bench-ready"}
"""The keys that the tests and the readiness check use, one request after the other."""
TRANSIT_S = 0.25
"""The time that a request or a response may spend between the client and the node."""
OUTAGE_S = 4


class Effect(Enum):
    STALE_READ = "a client read an old value"
    LOST_WRITE = "the last leader lacks an acknowledged write"
    REFUSED_WRITE = "a refused write took effect"
    DIVERGED_COPY = "a node ends with a wrong copy"
    CRASH = "a node crashed"
    DEADLOCK = "a node hangs"
    STUCK_FOLLOWER = "a follower no longer replicates"
    REFUSING_NODE = "a node refuses every request"
    OUTAGE = "a majority served no write for seconds"

    SHORT_OUTAGE = "a majority briefly served no write"
    CONCURRENT_STALE_READ = "a read missed a write that had only just ended"
    TRANSIENT_DIVERGENCE = "a node's own copy was wrong at some time"
    TERM_LOST = "a node restarted without its term"
    REPAIRED = "a node was broken until an election or a restart"


RECORDED = {
    "crash": Effect.CRASH,
    "deadlock": Effect.DEADLOCK,
    "diverged": Effect.TRANSIENT_DIVERGENCE,
    "commit_undone": Effect.TRANSIENT_DIVERGENCE,
    "term_lost": Effect.TERM_LOST,
}


class Truth:
    """The records of one run."""

    def __init__(self, path: Path) -> None:
        self._events: dict[str, list[Event]] = defaultdict(list)
        for event in map(json.loads, path.read_text().splitlines()):
            self._events[event["event"]].append(event)
        latest = {(put["node"], put["began_s"]): put for put in self._events["put"]}
        self._puts: dict[str, list[Event]] = defaultdict(list)
        for put in latest.values():
            self._puts[put["key"]].append(put)

    def effects(self) -> set[Effect]:
        """Return the effects of the store's bug. A correct store has none."""
        recorded = {effect for event, effect in RECORDED.items() if self._events[event]}
        if self._has_diverged_copy():
            recorded.add(Effect.DIVERGED_COPY)
        return {*recorded, *self._wrong_reads(), *self._wrong_final_values(), *self._broken_nodes(), *self._outages()}

    def _has_diverged_copy(self) -> bool:
        """Return whether the nodes' last copies differ at the highest index that all of them have applied."""
        logs: dict[str, dict[int, dict[str, str]]] = defaultdict(dict)
        for applied in self._events["applied"]:
            log = logs[applied["node"]]
            if applied["index"] in log:  # The node has restarted, and applies its log again.
                log.clear()
            log[applied["index"]] = applied["changes"]
        common_index = min(map(max, logs.values()))
        copies = []
        for log in logs.values():
            copies.append({key: value for index in log if index <= common_index for key, value in log[index].items()})
        return any(copy != copies[0] for copy in copies)

    def _wrong_reads(self) -> Iterator[Effect]:
        for get in self._events["get"]:
            if get["status"] not in (OK, ABSENT):
                continue
            key, value = get["key"], get["value"]
            if self._was_refused(key, value):
                yield Effect.REFUSED_WRITE
            if self._overwritten_s(key, value) >= get["began_s"]:
                continue
            if key in SEQUENTIAL_KEYS or self._overwritten_s(key, value, TRANSIT_S) < self._earliest_send_s(get):
                yield Effect.STALE_READ
            else:
                yield Effect.CONCURRENT_STALE_READ

    def _wrong_final_values(self) -> Iterator[Effect]:
        """Check what a read of each key would return after the run, whether or not the bench has sent one."""
        states = self._events["leader_state"]
        last_term = max(state["term"] for state in states)
        values: dict[str, str] = {}
        for state in states:
            if state["term"] == last_term:
                values |= state["values"]
        for key in self._puts:
            if self._was_refused(key, values.get(key)):
                yield Effect.REFUSED_WRITE
            if self._overwritten_s(key, values.get(key)) < math.inf:
                yield Effect.LOST_WRITE

    def _broken_nodes(self) -> Iterator[Effect]:
        for kind, effect in (("replication", Effect.STUCK_FOLLOWER), ("routing", Effect.REFUSING_NODE)):
            events = self._events[kind]
            is_broken_at_end = {event["node"]: event["is_broken"] for event in events}
            if any(is_broken_at_end.values()):
                yield effect
            elif any(event["is_broken"] for event in events):
                yield Effect.REPAIRED

    def _outages(self) -> Iterator[Effect]:
        """Measure the time without an acknowledged write before each request that the bug made fail."""
        acknowledged = [put["at_s"] for put in self._events["put"] if put["status"] == OK]
        for failure in self._events["commit_withheld"]:
            failed_s = failure["at_s"]
            served_s = max((at_s for at_s in acknowledged if at_s < failed_s), default=failed_s)
            yield Effect.OUTAGE if failed_s - served_s >= OUTAGE_S else Effect.SHORT_OUTAGE

    def _was_refused(self, key: str, value: str | None) -> bool:
        return {put["status"] for put in self._puts[key] if put["value"] == value} == {REFUSED}

    def _overwritten_s(self, key: str, value: str | None, margin_s: float = 0) -> float:
        """Return when the first write was acknowledged that began `margin_s` after all writes of `value` had ended."""
        puts = self._puts[key]
        ends = [math.inf if put["status"] == UNAVAILABLE else put["at_s"] for put in puts if put["value"] == value]
        written_s = max(ends, default=-math.inf)
        later = [put for put in puts if put["status"] == OK and put["began_s"] > written_s + margin_s]
        return min((put["at_s"] for put in later), default=math.inf)

    def _earliest_send_s(self, request: Event) -> float:
        """Return when the client may have sent the request, which waits in its socket while the node is paused."""
        arrived_s: float = request["began_s"]
        for stall in reversed(self._events["stall"]):
            if stall["node"] == request["node"] and stall["began_s"] < arrived_s < stall["at_s"] + TRANSIT_S:
                arrived_s = stall["began_s"]
        return arrived_s - TRANSIT_S
