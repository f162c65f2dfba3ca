"""Sweeps: rounds that enumerate their crash points, where other rounds sample them.

Each run of a sweep tries one *step*, which `PlannedRound.point` names. A run that is not interrupted also lists all
steps, in `RoundEnded.points`. A sweep that is planned without a point runs whole: its first step, and then the others.
"""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple, TypedDict, Unpack

from bench.cluster.cluster import Cluster
from bench.cluster.round_engine.context import RoundContext
from bench.cluster.round_engine.fault_round import Round
from bench.core.timeline import RoundEnded
from faults.disk.file_syscalls import DESTRUCTIVE_KINDS

ALL_SWEEPS = "sweeps"
"""The name by which `unsupported` in a system config rules out every sweep."""
END = "end"
"""The step after an activity's last syscall."""
END_RANK = 0.9
"""Among the `_ranks` of a stop, it follows only renames and commits."""
ORDINALS = ("1st", "2nd", "3rd")
"""The occurrences of a syscall that are steps. Later ones mostly repeat these."""
OCCURS = "the node reaches the step"
"""The observation that is false if a step has moved, or does not occur in every run."""
MAX_ATTEMPTS = 2
"""The attempts at a step that is not reached."""
STOPS = ("kill", "power_loss")
FAULT_PHRASES = {
    "kill": "killed after {}",
    "power_loss": "lost power before {}",
    "failed_fsync": "got an error from {}",
    "full_disk": "ran out of disk space after {}",
}


def has_tried_step(ended: RoundEnded) -> bool:
    """Return whether this run of a sweep has reached its step, and has then checked the node."""
    return not ended.missed and all(is_seen for _, is_seen in ended.observations)


def has_done_activity(ended: RoundEnded) -> bool:
    """Return whether this run of a sweep was seen to do its activity, even if it has not reached its step."""
    return all(is_seen or what == OCCURS for what, is_seen in ended.observations)


class Traits(TypedDict, total=False):
    """The optional properties of a sweep."""

    similar: Sequence[str]
    """Rounds that do the same. A system config that lists one as unsupported also rules out the sweep."""
    group: str
    """A name for some sweeps whose steps are much alike. A search first spreads them over different steps."""


class Sweep(Round):
    """A round that tries one of its steps at each run, while the load rests."""

    first_step: str
    """A step that always lists the others."""

    def __init__(
        self,
        function: Callable[..., None],
        arguments: dict[str, str],
        needs: Sequence[str],
        weight: int,
        **traits: Unpack[Traits],
    ) -> None:
        super().__init__(function, arguments, needs, "", weight, nodes=3, place="any", needs_writes=True)
        self.config_names += (ALL_SWEEPS, *traits.get("similar", ()))
        self.group = (traits.get("group", self.family), *arguments.values())

    def run(self, cluster: Cluster, context: RoundContext) -> None:
        context.step = self.describe(context.planned.point)
        super().run(cluster, context)

    def steps(self, listed: Sequence[str]) -> list[str]:
        """Return this variant's steps among those that a run of any variant has `listed`, the most promising first."""
        return list(listed)

    def is_step(self, point: str) -> bool:
        """Return whether `point` has the form of one of this sweep's steps."""
        raise NotImplementedError


class CallStep(NamedTuple):
    """One occurrence of a file syscall, counted from 1. Its text is, for example, ``sync state.db #2``."""

    pattern: str
    occurrence: int

    @classmethod
    def parse(cls, point: str) -> "CallStep | None":
        match = re.fullmatch(r"(.+) #([1-3])", point, re.DOTALL)
        return cls(match[1], int(match[2])) if match else None

    def __str__(self) -> str:
        return f"{self.pattern} #{self.occurrence}"

    @property
    def kind(self) -> str:
        return self.pattern.partition(" ")[0]

    @property
    def paths(self) -> str:
        return self.pattern.partition(" ")[2]

    @property
    def phrase(self) -> str:
        """A phrase such as "the 2nd sync of state.db"."""
        paths = "the data folder" if self.paths == "." else self.paths
        if self.kind in ("rename", "link") and paths.count(" ") == 1:
            paths = paths.replace(" ", " to ")
        return f"the {ORDINALS[self.occurrence - 1]} {self.kind} of {paths}"


class CallSweep(Sweep):
    """A sweep that injects `fault` at each file syscall of a node's `activity`, such as "installed a snapshot"."""

    first_step = END

    def __init__(
        self,
        function: Callable[..., None],
        activity: str,
        fault: str,
        needs: Sequence[str],
        weight: int,
        **traits: Unpack[Traits],
    ) -> None:
        super().__init__(function, {"fault": fault}, needs, weight, **traits)
        self.activity = activity
        self.fault = fault
        self.config_names += (f"{fault}[follower]", *(f"{name}[{fault}]" for name in traits.get("similar", ())))

    def steps(self, listed: Sequence[str]) -> list[str]:
        calls = list(filter(None, map(CallStep.parse, listed)))
        ranks = {str(call): rank for call, rank in _ranks(calls, self.fault).items()}
        if self.fault in STOPS:
            ranks[END] = END_RANK
        return sorted(ranks, key=ranks.__getitem__)

    def is_step(self, point: str) -> bool:
        return point == END or CallStep.parse(point) is not None

    def describe(self, point: str) -> str:
        if call := CallStep.parse(point):
            return f"{FAULT_PHRASES[self.fault].format(call.phrase)}, while it {self.activity}"
        if point == END:
            return f"{'lost power' if self.fault == 'power_loss' else 'restarted'} just after it {self.activity}"
        return self.description


def _ranks(calls: Sequence[CallStep], fault: str) -> dict[CallStep, float]:
    """Return a rank for each call at which the fault can act. The lowest is the most promising.

    A stop does the most harm once the old state has changed, and the new one is incomplete: at a rename, at a sync
    of a file that is written in place, or at another destructive call. A recovery usually ignores a new file until its
    rename. An error does harm wherever it is ignored, so each file gets one before any gets a second.
    """
    if fault == "failed_fsync":
        return {call: call.occurrence for call in calls if call.kind == "sync"}
    ranks: dict[CallStep, float] = {}
    created: set[str] = set()
    has_renamed = False
    for call in calls:
        if call.kind in ("create", "mkdir"):
            created.add(call.paths)
        if fault == "full_disk":
            ranks[call] = call.occurrence - (call.kind == "create") + (call.kind in DESTRUCTIVE_KINDS)
        elif call.paths in created:
            ranks[call] = 2 + call.occurrence
        elif call.kind == "sync":  # A transaction often has two syncs, and only the second commits it.
            ranks[call] = (1, 0.5, 1.5)[call.occurrence - 1] - has_renamed / 4
        else:
            ranks[call] = call.occurrence - (call.kind == "rename")
        has_renamed |= call.kind == "rename"
    return ranks
