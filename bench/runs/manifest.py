"""What a run says of itself: what was run on which cluster, by which program on which machine, and what came of it."""

from __future__ import annotations

import hashlib
import os
import platform
from datetime import UTC, datetime
from enum import StrEnum
from functools import cache
from pathlib import Path
from typing import Annotated

import msgspec

from bench.core.case import Plan
from bench.core.verdict import Verdict, Visibility

FORMAT = 2
"""The format of a run's folder; raise it when the contents change."""

ROOT = Path(__file__).parents[2]
SOURCES = ("bench", "faults", "node")

Instant = Annotated[datetime, msgspec.Meta(tz=True)]


class RunKind(StrEnum):
    SCENARIO = "scenario"
    CASE = "case"
    UP = "up"
    MEASURE = "measure"


class Machine(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Where the run was made, and with what."""

    platform: str
    cpus: int
    python: str
    code: str
    """A digest over the sources of the bench, the faults and the node."""


@cache
def this_machine() -> Machine:
    return Machine(
        platform=platform.platform(),
        cpus=os.cpu_count() or 1,
        python=platform.python_version(),
        code=code_digest(),
    )


class Manifest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Written when the run begins, and again when it ends."""

    format: int = FORMAT
    kind: RunKind
    name: str
    """The name of the scenario, the case or the cluster."""
    file: str | None = None
    """The user's own file in which the scenario or the case was found."""
    world: str
    plan: Plan
    profile: str | None = None
    nodes: int | None = None
    """The size of cluster that was asked for, in place of the scenario's own."""
    limit_s: float | None = None
    """How long it might take, if another limit than the scenario's own was asked for."""
    checks: tuple[str, ...] = ()
    """The checks that judge its evidence (`bench.runs.checking`)."""
    visibility: Visibility = Visibility.WHITE_BOX
    """How far into the nodes its judges see."""
    machine: Machine = msgspec.field(default_factory=this_machine)
    pid: int = msgspec.field(default_factory=os.getpid)
    """The process of the bench that wrote it."""
    began: Instant = msgspec.field(default_factory=lambda: datetime.now(UTC))
    zero_s: float | None = None
    """What the monotonic clock of the machine read then. All times of the run are counted from there; in virtual time,
    from 0."""
    ended: Instant | None = None
    seconds: float | None = None
    """How long it took, in wall-clock time."""
    verdict: Verdict | None = None
    digest: str | None = None
    """A digest of everything that happened, if the run can be repeated to the byte."""
    checksums: dict[str, int] = {}
    """The CRC32 of each file of evidence."""


@cache
def code_digest() -> str:
    """Two runs with the same digest were made by the same program."""
    digest = hashlib.blake2b(digest_size=8)
    for room in SOURCES:
        for file in sorted((ROOT / room).rglob("*.py")):
            content = file.read_bytes()
            digest.update(f"{file.relative_to(ROOT)} {len(content)}\n".encode() + content)
    return digest.hexdigest()
