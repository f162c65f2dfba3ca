"""The manifest of a run: its parameters, machine, code version and verdict."""

import hashlib
import math
import os
import platform
import re
from datetime import datetime
from enum import StrEnum
from functools import cache
from pathlib import Path
from typing import Annotated, Self

import msgspec

from bench.core.case import Plan
from bench.core.expected import Expected
from bench.core.verdict import Verdict, Visibility
from bench.systems.spec import SystemSpec
from faults.host import host
from faults.unpatched import now

FORMAT = 9
"""The version of a run's files and of the JSON output."""

ROOT = Path(__file__).parents[2]
SOURCES = ("bench", "faults", "node")

Instant = Annotated[datetime, msgspec.Meta(tz=True)]


class RunKind(StrEnum):
    CASE = "case"
    TEST = "test"
    """A pytest test, or the tests of a module that share a cluster."""
    UP = "up"
    CHECKUP = "checkup"
    MEASURE = "measure"


class Machine(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The machine and software that produced a run."""

    platform: str
    cpus: int
    python: str
    code: str
    """A digest over the sources of the packages in `SOURCES`."""


@cache
def this_machine() -> Machine:
    return Machine(
        platform=platform.platform(),
        cpus=math.ceil(host.cores()),
        python=platform.python_version(),
        code=code_digest(),
    )


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """A run's metadata, written at its start and updated at its end."""

    format: int = FORMAT
    kind: RunKind
    name: str
    """The name of the test, the case or the cluster."""
    file: str | None = None
    """The user's file that defines rounds of the case."""
    sources: dict[str, str] | None = None
    """A hash of each file of the system config and the rounds at the start (`bench.runs.sources`), if recorded."""
    command: str | None = None
    """The command that repeats a run of the pytest plugin."""
    backend: str
    plan: Plan
    version: str = ""
    """The version of the system with which the nodes start, if known."""
    profile: str | None = None
    timeout_scale: float | None = None
    """The timeout scale, if overridden."""
    system_timeout_scale: float = 1.0
    """The timeout scale of the system config."""
    workload: str = "keys"
    checks: tuple[str, ...] = ()
    """The names of the offline checks (`bench.runs.checking`)."""
    visibility: Visibility = Visibility.TRACES
    has_invariants: bool = False
    """Whether the fuzzer has made the run. A replay without its invariants could pass."""
    guarantees: dict[str, str] = {}
    expected: tuple[Expected, ...] = ()
    machine: Machine = msgspec.field(default_factory=this_machine)
    pid: int = msgspec.field(default_factory=os.getpid)
    began: Instant = msgspec.field(default_factory=now)
    zero_s: float | None = None
    """The monotonic clock at the start of a live run. All times in the run are relative to it."""
    ended: Instant | None = None
    seconds: float | None = None
    """The wall-clock duration."""
    verdict: Verdict | None = None
    digest: str | None = None
    """A digest of all events, for simulated runs."""
    checksums: dict[str, int] = {}
    """The CRC32 of each evidence file."""
    is_export: bool = False
    """Whether this is a cleaned copy from `show --export`. Its system and `file` are then relative to its folder."""

    def in_folder(self, folder: Path) -> Self:
        """Return the manifest of an export with the paths that its files have in `folder`."""
        plan = msgspec.structs.replace(self.plan, system=str(self.system.under(folder)))
        return msgspec.structs.replace(self, plan=plan, file=self.file and str(folder / self.file))

    @property
    def system(self) -> SystemSpec:
        return SystemSpec.parse(self.plan.system)

    @property
    def system_title(self) -> str:
        """The system without any path, such as "etcd 3.4.23 (reads=serializable)" or "mydb"."""
        return self.system.title(self.version)


@cache
def code_digest() -> str:
    """Return a digest of the sources, which identifies the version of the bench."""
    digest = hashlib.blake2b(digest_size=8)
    for package in SOURCES:
        folder = ROOT / package
        for file in sorted([*folder.rglob("*.py"), *folder.rglob("system.toml")]):
            content = re.sub(rb"raft_bench\.|raft_(?=bench)", b"", file.read_bytes())  # The wheel adds these.
            digest.update(f"{file.relative_to(ROOT)} {len(content)}\n".encode() + content)
    return digest.hexdigest()
