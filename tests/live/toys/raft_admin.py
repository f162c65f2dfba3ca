"""The toy of raft.py with an applied index, local reads, snapshots and transfers on request, and a graceful stop.

It is correct unless --bug is one of `BUGS`, each of which is confined to one activity that a sweep interrupts.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import threading
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

if TYPE_CHECKING or __package__:
    from tests.live.toys import raft
else:
    import raft

BUGS = {
    "truncates_after_kill": "empties its log before it has saved the recovered state, after a kill",
    "truncates_after_power_loss": "empties its log before it has saved the recovered state, after a power loss",
    "unlinks_after_shutdown": "removes its snapshot before it has saved the recovered state, after a graceful stop",
    "shutdown_truncates_first": "empties its log just before it renames the snapshot of a graceful stop",
    "shutdown_ignores_failed_fsync": "keeps the snapshot of a graceful stop although its fsync has failed",
    "append_ignores_full_disk": "acknowledges entries for which its disk had no space",
    "snapshot_is_not_synced": "writes a requested snapshot over the old one, and does not sync it",
    "snapshot_extends_leftover": "appends a requested snapshot to the temporary file of an interrupted one",
    "index_first_while_following": "stores a received snapshot's index before its keys, if it has followed a leader",
    "index_first_after_election": "stores a received snapshot's index before its keys, after a start in an old term",
    "index_first_when_empty": "stores a received snapshot's index before its keys, if its log is empty",
    "terms_before_commands": "overwrites the terms of overruled entries before their commands",
    "snapshot_skips_last_delete": "omits a deletion from a requested snapshot that ends with it",
    "snapshot_index_read_late": "gives a requested snapshot the index of entries that were applied after its keys",
    "failed_snapshot_drops_changes": "omits the changes of a failed snapshot from the next one",
}
MARKER_BYTES = 32
CLOSED = "closed"


class Storage(raft.Storage):
    """A storage with a marker file, from which a start learns how the node has stopped.

    The marker holds `CLOSED`, or the number of the last log record. A power loss undoes its unsynced updates.
    """

    def __init__(self, data: Path, bug: str) -> None:
        self.marker = os.open(data / "marker", os.O_RDWR | os.O_CREAT)
        super().__init__(data, bug, "1")
        self.mark(str(self.number))

    def recover(self) -> None:
        super().recover()
        last_stop = self.last_stop()
        if self.bug == f"truncates_after_{last_stop}":
            os.ftruncate(self.file, 0)
        if self.bug == f"unlinks_after_{last_stop}":
            (self.data / "snapshot").unlink(missing_ok=True)

    def last_stop(self) -> str:
        marker = os.pread(self.marker, MARKER_BYTES, 0).decode().strip()
        if not marker:
            return "none"
        if marker == CLOSED:
            return "shutdown"
        return "power_loss" if int(marker) < self.number else "kill"

    def mark(self, text: str, *, syncs: bool = True) -> None:
        try:
            os.pwrite(self.marker, text.encode().ljust(MARKER_BYTES), 0)
            if syncs:
                os.fsync(self.marker)
        except OSError as error:
            raft.die(error)

    def save(self, after: int, entries: list[raft.Entry], *, syncs: bool = True) -> None:
        bug = self.bug
        if bug == "terms_before_commands" and after < self.last:
            pairs = zip(entries, self.entries[after - self.base :], strict=False)
            super().save(after, [(term, command) for (term, _), (_, command) in pairs])
        if bug == "append_ignores_full_disk" and entries and after == self.last:
            self.bug = "ignores_full_disk"
        self.mark(str(self.number + 1), syncs=False)
        super().save(after, entries, syncs=syncs)
        self.bug = bug

    def write_state(self, file: BinaryIO) -> None:
        file.write(self.encode(base=[self.base, self.base_term], entries=self.entries, keys=self.keys))
        file.flush()

    def publish(self, name: str) -> None:
        """Make the file `name` the snapshot, and empty the log."""
        try:
            (self.data / name).rename(self.data / "snapshot")
            folder = os.open(self.data, os.O_RDONLY)
            os.fsync(folder)
            os.close(folder)
            os.ftruncate(self.file, 0)
            os.fsync(self.file)
        except OSError as error:
            raft.die(error)

    def close(self) -> None:
        if self.bug == "shutdown_ignores_failed_fsync":
            with (self.data / "snapshot.new").open("wb") as file:
                self.write_state(file)
                with contextlib.suppress(OSError):
                    os.fsync(file)
            self.publish("snapshot.new")
        elif self.bug == "shutdown_truncates_first":
            try:
                with (self.data / "snapshot.new").open("wb") as file:
                    self.write_state(file)
                    os.fsync(file)
                os.ftruncate(self.file, 0)
            except OSError as error:
                raft.die(error)
            self.publish("snapshot.new")
        else:
            self.save_snapshot()
        self.mark(CLOSED)

    def compact(self, index: int, keys_index: int) -> None:
        """Drop the entries up to `index` from memory, and apply those up to `keys_index` to the snapshot's keys."""
        self.keys = dict(self.keys)
        for _, command in self.entries[: max(0, keys_index - self.base)]:
            match command:
                case ["put", key, value]:
                    self.keys[key] = value
                case ["delete", key]:
                    self.keys.pop(key, None)
        self.base_term = self.term_at(index)
        self.entries = self.entries[index - self.base :]
        self.base = index


class Node(raft.Node):
    disk: Storage

    def __init__(self, name: str, peers: list[str], disk: Storage) -> None:
        super().__init__(name, peers, disk, pre_votes=True, forwards=False)
        self.snapshot_lock = threading.Lock()
        self.start_term = disk.term
        self.has_followed = False
        self.is_taking_over = False

    def serve(self, command: list[str]) -> raft.Json:
        match command:
            case ["progress"]:
                with self.lock:
                    indexes = {"last": self.disk.last, "commit": self.commit}
                    return {"result": {"leader": self.leader or None, "term": self.disk.term, **indexes}}
            case ["peek", *keys]:
                with self.lock:
                    return {"result": {key: self.keys[key] for key in keys if key in self.keys}}
            case ["snapshot"]:
                with self.snapshot_lock:
                    return self.take_snapshot()
            case ["transfer", peer]:
                with self.lock:
                    if not self.leads:
                        return {"error": "not the leader"}
                    if peer != self.name:
                        self.send(peer, "timeout_now")
                    return {}
        return super().serve(command)

    # Transfers

    def send(self, peer: str, kind: str, **fields: object) -> None:
        """Send a message. The peers of a live leader ignore a campaign, but not a takeover."""
        self.has_followed |= kind == "ack" and bool(fields["ok"])
        super().send(peer, "takeover" if self.is_taking_over else kind, **fields)

    def on_timeout_now(self, message: raft.Json, _: str) -> None:
        if message["term"] == self.disk.term:
            self.is_taking_over = True
            self.campaign(is_trial=False)
            self.is_taking_over = False

    def on_takeover(self, message: raft.Json, peer: str) -> None:
        self.on_campaign(message, peer)

    # Snapshots

    def take_snapshot(self) -> raft.Json:
        """Take a snapshot, and survive a failure to write it. The node applies entries while this opens the file."""
        disk = self.disk
        if self.bug == "snapshot_is_not_synced":
            with self.lock, (disk.data / "snapshot").open("r+b") as file:
                disk.compact(self.commit, self.commit)
                disk.write_state(file)
                file.truncate()
                os.ftruncate(disk.file, 0)
                os.fsync(disk.file)
            return {}
        path = disk.data / "snapshot.part"
        old_keys = disk.keys
        old_commit = self.commit
        try:
            with path.open("ab" if self.bug == "snapshot_extends_leftover" else "wb") as file, self.lock:
                disk.compact(self.commit, self.keys_index(old_commit))
                disk.write_state(file)
                os.fsync(file)
                disk.publish(path.name)
        except OSError as error:
            path.unlink(missing_ok=True)
            if self.bug == "failed_snapshot_drops_changes":
                disk.keys = old_keys
            return {"error": str(error)}
        return {}

    def keys_index(self, old_commit: int) -> int:
        """Return the index of the last entry that takes effect on the keys of a requested snapshot."""
        if self.bug == "snapshot_index_read_late":
            return old_commit
        if self.bug == "snapshot_skips_last_delete" and self.commit > self.disk.base:
            _, command = self.disk.entries[self.commit - self.disk.base - 1]
            if command[0] == "delete":
                return self.commit - 1
        return self.commit

    def on_snapshot(self, message: raft.Json, peer: str) -> None:
        disk = self.disk
        is_new = message["term"] == disk.term and not self.has(*message["base"])
        if is_new and self.bug == f"index_first_{self.installation()}":
            old_state = disk.base, disk.base_term, disk.entries
            disk.base, disk.base_term = message["base"]
            disk.entries = []
            disk.save_snapshot()
            disk.base, disk.base_term, disk.entries = old_state
        super().on_snapshot(message, peer)

    def installation(self) -> str:
        if self.disk.last == 0:
            return "when_empty"
        if self.has_followed:
            return "while_following"
        return "after_election" if self.disk.term > self.start_term else "after_start"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("client", "peer", "peers", "data"):
        parser.add_argument(name)
    parser.add_argument("--bug", choices=["none", *BUGS], default="none")
    options = parser.parse_args()
    must_stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: must_stop.set())
    node = Node(options.peer, options.peers.split(","), Storage(Path(options.data), options.bug))
    raft.run(node, options.client, until=must_stop.is_set)
    with node.snapshot_lock, node.lock:
        node.disk.close()
        os._exit(0)


if __name__ == "__main__":
    main()
