"""The kinds of faults, one class each.

A fault is data: schedules, the timeline and the control API store and send it as JSON. Its class also says which
capability it needs, how it begins and ends, and how it is put into words.

* `base`: `Fault`, and the `Trigger` at which one can begin.
* `mechanisms`: the processes, disks and links on which a fault acts.
* `nodes`: faults of processes, disks, clocks and addresses.
* `links`: faults of the network.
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
FAULTS: dict[str, type[Fault]] = {kind.__name__: kind for kind in get_args(AnyFault)}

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
