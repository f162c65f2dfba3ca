"""The names of file syscalls, and the events that a trigger matches."""

from __future__ import annotations

from typing import Any

import pytest

from bench.core.schedule import Schedule
from faults.disk.file_syscalls import FileSyscall
from faults.errors import UserError
from faults.kinds import Kill, Trigger

RENAME = FileSyscall("rename", ("snap/tmp123", "snap/7.snap"))


@pytest.mark.parametrize(
    ("path", "pattern"),
    [
        ("wal/0000000000000000-00000000000003ea.wal", "wal/*-*.wal"),
        ("version-2/log.1000000a1", "version-*/log.*"),
        ("sm/123e4567-e89b-42d3-a456-426614174000/meta", "sm/*/meta"),
        ("S-R3F-x7Kq2pLm/db", "S-R*F-*/db"),
        ("tmpokoqau_c", "tmp*"),
        ("member/snap/db", "member/snap/db"),
    ],
)
def test_a_pattern_drops_what_varies_between_runs(path: str, pattern: str) -> None:
    assert FileSyscall("create", (path,)).pattern == f"create {pattern}"


@pytest.mark.parametrize(
    ("trigger", "event", "matches"),
    [
        (Trigger("rename", "snap/*.snap"), RENAME, True),
        (Trigger("*", "tmp*"), RENAME, True),
        (Trigger("rename", "wal/*"), RENAME, False),
        (Trigger("remove"), RENAME, False),
        (Trigger("*"), "a log line", False),
        (Trigger(log="[raft] elected"), "12:00 [raft] elected in term 2", True),
        (Trigger(log="rename"), RENAME, False),
    ],
)
def test_a_trigger_matches_its_event_only(trigger: Trigger, event: FileSyscall | str, matches: bool) -> None:
    assert trigger.matches(event) is matches


@pytest.mark.parametrize("fields", [{}, {"call": "write"}, {"call": "sync", "log": "x"}, {"log": "x", "after": True}])
def test_a_trigger_is_one_known_event(fields: dict[str, Any]) -> None:
    with pytest.raises(UserError):
        Trigger(**fields)


def test_any_node_needs_a_trigger() -> None:
    Schedule(nodes=("n1",), members=("n1",), length_s=1, faults=(Kill("any", on=Trigger("sync")),))
    with pytest.raises(UserError, match="names any"):
        Schedule(nodes=("n1",), members=("n1",), length_s=1, faults=(Kill("any"),))
