"""The kinds of faults, one class each.

A fault is data: schedules, the timeline and the control API store and send it as JSON. Its class also says which
capability it needs, how it begins and ends, and how reports describe it. `Fault` states what all faults have in common.

* `base`: `Fault`, and the `Trigger` at which one can begin.
* `nodes`: faults of processes, disks, clocks and addresses.
* `links`: faults of the network.
* `mechanisms`: the interfaces on which a fault acts. `bench.live` and `bench.simulated` implement them.

Adding a fault
--------------
1. Write its class in `nodes` (a `NodeFault`) or in `links` (an `OnLinks`, which also needs `BEGAN`). For example::

       class NoMemory(NodeFault, frozen=True):
           node: Name

           NEEDS: ClassVar[tuple[str, ...]] = ("memory_limit",)

           state = "out of memory"  # as in "n1 is out of memory"
           effect = NodeState(memory_full=True)

   A fault that does more than change the state overrides `inject`, as `DamagedFile` does, or `begin`, as `Reset` does.
   It needs an `effect` only if it calls the inherited `inject`.
2. Add the class to `AnyFault` and `__all__` below. Cases, `Cluster.inject`, the control API, reports and shrinking
   then accept it. Export it from `bench.api`, and run `python -m tools.references` to add it to the reference.
3. Name its capability (`Fault.kind`) in `bench.core.capabilities`, and in `NOT_SIMULATED` there if the simulator lacks
   it. Add that name to `FAULT_KINDS` in `bench.core.expected` if it works on real processes, and otherwise to
   `UNSUPPORTED` in `bench.live.capabilities`.
4. If no mechanism has its effect yet, add a field to `faults.nodes.NodeState` or `faults.links.LinkState`, including
   its `__add__`, or add a method in `mechanisms`. Implement that in `bench.live`, `bench.simulated` or both.
5. If a correct leader can stay in office under it and respond late, add it to `SLOWING` in `bench.checkers.liveness`.
6. Add an instance to `EXAMPLES` in tests/unit/faults/kinds/test_kinds.py. Unless random schedules generate it, add it
   to `only_in_rounds` or `only_by_hand` in tests/unit/bench/core/test_schedule.py.
7. Give it a control: a bug that it finds, and the corrected twin. See tests/unit/bench/simulated/test_controls.py, or
   tests/live/disks/test_controls.py for real processes.
"""

from typing import get_args

from faults.kinds.base import Fault, Target, Trigger
from faults.kinds.links import Bandwidth, Cut, Delay, LinkFault, MessageFaults, PacketLoss, Reset, Strand
from faults.kinds.nodes import (
    ClockDrift,
    ClockJump,
    Crash,
    DamagedFile,
    DiskLoss,
    FailedFsync,
    FullDisk,
    JoinAtWrongAddress,
    Move,
    NodeFault,
    NoMemory,
    Pause,
    PowerLoss,
    Shutdown,
    SlowDisk,
    Stop,
)
from faults.nodes import Damage

AnyFault = (
    Crash
    | Shutdown
    | PowerLoss
    | DiskLoss
    | DamagedFile
    | Pause
    | SlowDisk
    | FullDisk
    | FailedFsync
    | NoMemory
    | ClockDrift
    | ClockJump
    | Move
    | JoinAtWrongAddress
    | Cut
    | Strand
    | Reset
    | Delay
    | Bandwidth
    | PacketLoss
    | MessageFaults
)
"""The union of all faults, by which msgspec decodes one."""
FAULTS: dict[str, type[Fault]] = {kind.__name__: kind for kind in get_args(AnyFault)}
"""The classes by name."""

__all__ = [
    "AnyFault",
    "Bandwidth",
    "ClockDrift",
    "ClockJump",
    "Crash",
    "Cut",
    "Damage",
    "DamagedFile",
    "Delay",
    "DiskLoss",
    "FailedFsync",
    "Fault",
    "FullDisk",
    "JoinAtWrongAddress",
    "LinkFault",
    "MessageFaults",
    "Move",
    "NoMemory",
    "NodeFault",
    "PacketLoss",
    "Pause",
    "PowerLoss",
    "Reset",
    "Shutdown",
    "SlowDisk",
    "Stop",
    "Strand",
    "Target",
    "Trigger",
]
