"""The kinds of faults, one class each.

A fault is data: schedules, the timeline and the control API store and send it as JSON. Its class says how it begins and
ends, and how reports describe it. Its row in the table `KINDS` says where it works and how the bench treats it.

Adding a fault
--------------
1. Write its class in `nodes` (a `NodeFault`) or in `links` (an `OnLinks`, which also needs `BEGAN`).
   This is a simplified `FullDisk`::

       class FullDisk(NodeFault, frozen=True):
           node: Name

           kind = "full_disk"
           state = "out of disk space"  # as in "n1 is out of disk space"
           effect = NodeState(disk_full=True)

   A fault that does more than change the state overrides `inject`, as `DamagedFile` does, or `begin`, as `Reset` does.
   A fault that pauses or stops a node, cuts a link or changes a clock extends `Pause`, `Stop`, `Cut`, `ClockJump` or
   `ClockDrift`, because the checks and reports read the fields of those classes.
2. In this file, add a row for its `kind` to `KINDS`, and the class to `AnyFault` and `__all__`. `Cluster.inject`,
   cases, ``--faults``, system configs, the control API, reports and shrinking then accept it. The fields of its `Kind`
   tell the checks what a correct system may do under it.
3. Export the class from `bench.api`.
4. Inject it in a round in `bench.scenarios.rounds`, whose `needs` name the kind. A search then runs it, and reports
   if it never hits. For the node's fuzzer, add a pattern to `tools.fuzz_node.schedules` instead, which
   changes the schedules of existing seeds.

If no mechanism has the effect yet, add a field to `faults.nodes.NodeState` or `faults.links.LinkState`, or a method in
`mechanisms`. Implement that in `bench.backends.live`, `bench.backends.simulated` or both.

Then add an instance to `EXAMPLES` in tests/unit/faults/kinds/test_kinds.py and the kind to docs/reference/faults.md,
and run `python -m tools.references`. Give the fault a control: a bug that it finds, and the corrected twin. See
tests/unit/bench/backends/simulated/test_controls.py, or tests/live/disks/test_controls.py for real processes.
"""

from typing import NamedTuple, get_args

from faults.kinds.base import Fault, Target, Trigger
from faults.kinds.links import Bandwidth, Cut, Delay, LinkFault, MessageFaults, PacketLoss, Reset, Strand, Toxic
from faults.kinds.nodes import (
    ClockDrift,
    ClockJump,
    DamagedFile,
    DiskLoss,
    FailedFsync,
    FullDisk,
    JoinAtWrongAddress,
    Kill,
    Move,
    NodeFault,
    Pause,
    PowerLoss,
    Shutdown,
    SlowDisk,
    Stop,
)
from faults.nodes import Damage

AnyFault = (
    Kill
    | Shutdown
    | PowerLoss
    | DiskLoss
    | DamagedFile
    | Pause
    | SlowDisk
    | FullDisk
    | FailedFsync
    | ClockDrift
    | ClockJump
    | Move
    | JoinAtWrongAddress
    | Cut
    | Strand
    | Reset
    | Delay
    | Bandwidth
    | Toxic
    | PacketLoss
    | MessageFaults
)
"""The union of all faults, by which msgspec decodes one."""
FAULT_CLASSES: dict[str, type[Fault]] = {kind.__name__: kind for kind in get_args(AnyFault)}


class Kind(NamedTuple):
    """The backends that support a kind of fault, and how the bench treats it. A fault class can have several kinds."""

    meaning: str
    why_not_live: str = ""
    """Why the live backend does not support it, or "" if it does."""
    why_not_simulated: str = ""
    needs_interceptor: bool = False
    """Whether a real node needs the syscall interceptor (`faults.syscalls.interceptor`) for it."""
    stops: bool = False
    """Whether it stops a node, which must then be able to start again."""
    slows: bool = False
    """Whether a correct leader may keep its leadership under it, yet respond only after clients time out."""
    is_latency: bool = False
    """Whether it only adds `Fault.delay_s`. A small latency lengthens the deadline, and a huge one counts as a hang."""
    disrupts: bool = False
    """With `slows`: whether even a follower under it may delay the leader, as by needless elections."""
    halts: bool = False
    """Whether a correct node may hang or exit under it."""
    drops_packets: bool = False
    """Whether it always drops packets silently, so that TCP's backoff outlasts it."""
    damages_files: bool = False
    """Whether the node loses data that it had synced."""
    breaks_files: bool = False
    """With `damages_files`: whether the remaining files are inconsistent, so a correct node may refuse to start."""
    severity: int = 0
    """The rank of the fault as the cause of a violation. Shrinking tries to remove the lowest first."""
    on_applications: bool = False
    """Whether it can target an application's process. Disk faults cannot: the bench tracks only the nodes' files."""
    is_basic: bool = False
    """Whether a search that injects this fault is VALID only if the fault had an effect at least once."""


NO_FILES = "a simulated disk has no files"
NO_TCP = "simulated links carry messages, and have no TCP"

KINDS = {
    "kill": Kind("a node is killed", stops=True, on_applications=True, is_basic=True, severity=6),
    "kill_during_fsync": Kind(
        "a node is killed during an fsync, leaving a partial write", needs_interceptor=True, stops=True, severity=6
    ),
    "shutdown": Kind("a node stops gracefully", stops=True, on_applications=True, severity=6),
    "pause": Kind("a node is paused", on_applications=True, is_basic=True, halts=True, severity=4),
    "cut": Kind("a link carries nothing", is_basic=True, severity=1),
    "delay": Kind("a link has more latency", slows=True, is_latency=True),
    "bandwidth": Kind("a link has less bandwidth", slows=True),
    "packet_loss": Kind(
        "datagrams are lost at random",
        why_not_simulated="simulated nodes send no datagrams; use MessageFaults",
        slows=True,
        disrupts=True,
    ),
    "message_faults": Kind(
        "single messages are lost, duplicated or reordered",
        why_not_live="Toxiproxy forwards bytes and cannot see message boundaries",
        slows=True,
        disrupts=True,
    ),
    "power_loss": Kind(
        "a node loses power and its unsynced writes",
        needs_interceptor=True,
        stops=True,
        is_basic=True,
        drops_packets=True,
        severity=7,
    ),
    "failed_fsync": Kind("a single fsync fails", needs_interceptor=True, halts=True, severity=9),
    "full_disk": Kind("a node runs out of disk space", needs_interceptor=True, halts=True, severity=8),
    "slow_disk": Kind("a node's fsyncs are delayed", needs_interceptor=True, slows=True, is_latency=True, severity=3),
    "damaged_file": Kind(
        "a stopped node's file is damaged",
        why_not_simulated=NO_FILES,
        stops=True,
        damages_files=True,
        breaks_files=True,
        severity=10,
    ),
    "disk_loss": Kind("a node restarts with an empty disk", stops=True, damages_files=True, severity=11),
    "older_disk": Kind("a node restarts with an older copy of its disk", stops=True, damages_files=True, severity=11),
    "lost_files": Kind(
        "a node restarts without some of its files",
        why_not_simulated=NO_FILES,
        stops=True,
        damages_files=True,
        breaks_files=True,
        severity=11,
    ),
    "clock_jump": Kind(
        "a node's wall clock jumps",
        why_not_simulated="simulated nodes have no wall clock",
        slows=True,
        on_applications=True,
        disrupts=True,
        severity=2,
    ),
    "clock_drift": Kind(
        "a node's clock runs fast or slow",
        why_not_live="all processes of a machine have one monotonic clock",
        slows=True,
        disrupts=True,
    ),
    "strand": Kind(
        "open connections go silent, while new ones pass", why_not_simulated=NO_TCP, drops_packets=True, severity=5
    ),
    "reset": Kind("open connections are reset"),
    "toxic": Kind("a link has one of Toxiproxy's toxics", why_not_simulated=NO_TCP, slows=True),
    "move": Kind("a node moves to another address", why_not_live="all ports are assigned before the first node starts"),
}
"""The facts for each value of `Fault.kind`. Every other list of kinds follows from this table."""

__all__ = [
    "KINDS",
    "NO_FILES",
    "NO_TCP",
    "AnyFault",
    "Bandwidth",
    "ClockDrift",
    "ClockJump",
    "Cut",
    "Damage",
    "DamagedFile",
    "Delay",
    "DiskLoss",
    "FailedFsync",
    "Fault",
    "FullDisk",
    "JoinAtWrongAddress",
    "Kill",
    "LinkFault",
    "MessageFaults",
    "Move",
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
    "Toxic",
    "Trigger",
]
