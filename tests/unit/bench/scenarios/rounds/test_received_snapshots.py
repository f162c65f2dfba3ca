"""The signs by which a snapshot from a peer differs from a node's own."""

from unittest.mock import Mock

import pytest

from bench.api import FileSyscall
from bench.backends.live.log import reports_received_snapshot
from bench.scenarios.round_helpers import LaggingNode


@pytest.mark.parametrize(
    ("line", "is_received"),
    [
        ("[INFO]  raft: Installed remote snapshot", True),
        ("9e70 [commit: 310] restored snapshot [index: 310, term: 2]", True),
        ("[00001:00002] t2 starts to restore snapshot index 310 term 2", True),
        ("Getting a snapshot from leader 0x100000136", True),
        ("installed the leader's snapshot at 310", True),
        ("[INFO]  raft: snapshot complete up to: index=310", False),
        ("[INFO]  raft: restored from snapshot: id=2-310-1798776559000", False),
        ("received snapshot response from n2", False),
        ("failed to read the snapshot from the leader", False),
        ("Abort install snapshot from Leader", False),
        ("received snapshot chunk 1 of 9", False),
        ("sending snapshot from leader n1 to n3", False),
        ("skipping stale snapshot from leader", False),
        ("node rejects snapshot from leader", False),
        ("ignore the snapshot from the leader", False),
        ("can't load the snapshot from the leader", False),
        ("timeout in reading the snapshot from leader n1", False),
    ],
)
def test_only_the_log_line_of_a_receiver_counts(line: str, *, is_received: bool) -> None:
    assert reports_received_snapshot(line) == is_received


@pytest.mark.parametrize(
    ("on_peer", "on_node", "is_received"),
    [
        (["2-100", "2-200", "2-300"], ["2-300", "2-400"], True),
        (["2-100", "2-200", "2-300"], ["2-303"], False),
        (["2-100", "2-200", "2-300"], ["2-100", "2-200", "2-300"], False),
        (["2-300"], ["2-300"], False),
        (["120-100", "121-200"], ["121-203"], False),
        (["200", "300"], ["300"], True),
        (["1-2-200", "1-3-300"], ["1-3-303"], False),
    ],
    ids=["copy", "own index", "replayed log", "single compaction", "same long term", "only an index", "shard"],
)
def test_a_silent_node_must_skip_to_the_snapshot_of_a_peer(
    on_peer: list[str], on_node: list[str], *, is_received: bool
) -> None:
    def snapshot(numbers: str, at_s: int) -> FileSyscall:
        return FileSyscall("rename", ("tmp", f"snapshot-{numbers}-{1798776559000 + at_s}"))

    cluster = Mock(now_s=2, others=lambda _: ["n1"])
    context = Mock(received_snapshots=lambda _: 0, file_syscalls=[(1, "n1", snapshot(name, 1)) for name in on_peer])
    lag = LaggingNode(cluster, context, "n2", since_s=0)
    context.file_syscalls += [(3, "n2", snapshot(name, 3)) for name in on_node]
    assert lag.got_snapshot() == is_received
