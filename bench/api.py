"""The public API: everything that your tests and rounds import. Other modules may change without notice.

A pytest test needs no import, because the fixture `cluster` is a `Cluster`. Start reading there.

* Your own programs: `Cluster.spawn` returns a `Process`, as `Cluster.process` does for a node.
* Declaring: `fault_round` with its `RoundContext`, `Load` and `Sides`, and `Settings` with its
  `NodeSettings`. The fixture `run_rounds` takes a `PlannedRound`, and a generated test has a `StoredViolation`
  with its `FailureSignature`, `Precondition` and `Causes`.
* Faults, for `Cluster.inject` and `Cluster.begin`: `Kill`, `Pause`, `SlowDisk`, `Cut` and the others, and `Trigger`.
* Links: `Link`, `CLIENT`, `Mode`, and the sets of links from `peer_links` and `cuts`.
* A `Request`, for `Cluster.send`: `Put`, `Get`, `Cas`, `Delete`, `Join`, `Leave`, `Transfer`, `TakeSnapshot` or
  `Perform`. Its result is an `Operation` with an `Outcome`. A `Get` has a `Freshness`.
* What nodes report and do: `NodeStatus` and `FileSyscall`.
* Errors: `UserError`, and its subclasses `WaitTimeoutError`, `DidNotStartError`, `NoSuchNodeError` and
  `UnsupportedError`.
* Your own checks: functions from `Evidence` to a `CheckResult` with a `Verdict`, or `linearizable_as` with your model.
  The timeline has each `Record`, such as `FaultBegan`, `FaultEnded`, `Started`, `Stopped` and `Status`.

docs/guides/pytest.md is the guide.
"""

from bench.checkers.linearizability.models import ILLEGAL
from bench.cluster.cluster import Cluster
from bench.cluster.process import Process
from bench.cluster.round_engine.context import RoundContext, Sides
from bench.cluster.round_engine.fault_round import fault_round
from bench.cluster.round_engine.load import Load
from bench.core.case import NodeSettings, PlannedRound, Settings
from bench.core.errors import DidNotStartError, NoSuchNodeError, UnsupportedError, WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.operations import Access, Join, Leave, Operation, Outcome, Perform, Request, TakeSnapshot, Transfer
from bench.core.status import NodeStatus
from bench.core.timeline import FaultBegan, FaultEnded, Record, Started, Status, Stopped
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import Causes, FailureSignature, Precondition, StoredViolation
from bench.core.workload import Rate
from bench.workloads.custom import linearizable_as
from bench.workloads.key_value.requests import Cas, Delete, Freshness, Get, Put
from faults import cuts
from faults.disk.file_syscalls import FileSyscall
from faults.errors import UserError
from faults.kinds import (
    Bandwidth,
    ClockDrift,
    ClockJump,
    Cut,
    Damage,
    DamagedFile,
    Delay,
    DiskLoss,
    FailedFsync,
    FullDisk,
    Kill,
    MessageFaults,
    PacketLoss,
    Pause,
    PowerLoss,
    Reset,
    Shutdown,
    SlowDisk,
    Strand,
    Toxic,
    Trigger,
)
from faults.links import CLIENT, Link, LinkProxy, Mode, peer_links

__all__ = [
    "CLIENT",
    "ILLEGAL",
    "Access",
    "Bandwidth",
    "Cas",
    "Causes",
    "CheckResult",
    "ClockDrift",
    "ClockJump",
    "Cluster",
    "Cut",
    "Damage",
    "DamagedFile",
    "Delay",
    "Delete",
    "DidNotStartError",
    "DiskLoss",
    "Evidence",
    "FailedFsync",
    "FailureSignature",
    "FaultBegan",
    "FaultEnded",
    "FileSyscall",
    "Freshness",
    "FullDisk",
    "Get",
    "Join",
    "Kill",
    "Leave",
    "Link",
    "LinkProxy",
    "Load",
    "MessageFaults",
    "Mode",
    "NoSuchNodeError",
    "NodeSettings",
    "NodeStatus",
    "Operation",
    "Outcome",
    "PacketLoss",
    "Pause",
    "Perform",
    "PlannedRound",
    "PowerLoss",
    "Precondition",
    "Process",
    "Put",
    "Rate",
    "Record",
    "Request",
    "Reset",
    "RoundContext",
    "Settings",
    "Shutdown",
    "Sides",
    "SlowDisk",
    "Started",
    "Status",
    "Stopped",
    "StoredViolation",
    "Strand",
    "TakeSnapshot",
    "Toxic",
    "Transfer",
    "Trigger",
    "UnsupportedError",
    "UserError",
    "Verdict",
    "WaitTimeoutError",
    "cuts",
    "fault_round",
    "linearizable_as",
    "peer_links",
]
