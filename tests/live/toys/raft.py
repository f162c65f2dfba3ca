"""A small Raft with keys and snapshots, for the controls of the rounds. It is correct unless --bug is one of `BUGS`.

Messages go one way, as lines of JSON over one connection per peer. Only the leader serves, unless followers
forward. There is no lease, and pre-votes are optional: in the bundled node, these two mask several of the bugs.
"""

from __future__ import annotations

import argparse
import contextlib
import errno
import json
import os
import queue
import random
import socket
import socketserver
import threading
import time
import zlib
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any, NoReturn

BUGS = {
    "late_vote_counts": "counts a vote of an earlier term",
    "vote_is_lost": "does not restore its vote at a restart",
    "vote_is_not_synced": "syncs its vote only with the next entries",
    "leader_does_not_sync": "counts its own entries without a sync",
    "concurrent_puts_mix": "garbles a value while another put of its key is pending",
    "deaf_leader_stays": "keeps leading without responses",
    "quorum_too_large": "needs four of five nodes",
    "half_is_a_quorum": "needs only two of four nodes",
    "any_response_confirms": "confirms a read by responses to earlier heartbeats",
    "removal_is_permanent": "sends nothing to a member that was once removed",
    "unconfirmed_read": "serves a read without confirming its leadership",
    "idle_leader_is_sure": "confirms its leadership for a read only while a write is pending",
    "forwards_again": "forwards a write again if the leader's response does not come",
    "remembers_progress": "never sends a member the entries that it has once acknowledged, even after its removal",
    "snapshot_sent_once": "sends a peer no second snapshot until it has acknowledged the first",
    "early_read": "serves a read before the first commit of its term",
    "hidden_retry": "passes its pending writes to the next leader",
    "deleted_key_returns": "skips the deletions when it replays its log",
    "catch_up_leaves_hole": "sends empty entries in place of those that it has received while catching up",
    "tail_outlives_snapshot": "keeps its uncommitted entries behind a snapshot that it installs",
    "old_snapshot_installed": "restores its keys from the snapshot of a deposed leader",
    "recovery_truncates_first": "empties its log before it has saved the recovered state",
    "compaction_truncates_first": "empties its log before it has saved the snapshot",
    "compacts_in_place": "writes a new snapshot over the old one",
    "installs_in_place": "writes a received snapshot over its own",
    "index_outlives_rename": "stores a received snapshot's index in place, and does not sync the snapshot's rename",
    "defragments_in_place": "has no snapshot on its disk during a defragmentation",
    "torn_tail_is_fatal": "takes an incomplete last record for damage",
    "repair_drops_keys": "discards its keys at a damaged record, but keeps its position in the log",
    "ignores_full_disk": "continues after a write that found no space",
    "ignores_failed_fsync": "continues after a failed fsync",
    "stall_is_permanent": "ignores its peers for good after one slow fsync",
    "orders_by_wall_clock": "drops a message whose wall-clock time is before that of the previous one",
    "new_format": "looks for its keys under another name after an upgrade",
}
TICK_S, STALL_S, DEFRAGMENTATION_S = 0.03, 0.5, 0.5
ELECTION_TICKS, STEP_DOWN_TICKS = 10, 40
FORWARD_S = 0.6
COMPACTS_AFTER, BATCH = 100, 20
NO_OP = ["get", ""]

Json = dict[str, Any]
Entry = tuple[int, list[str]]
"""A term and a command."""


def die(reason: object) -> NoReturn:
    print("cannot continue:", reason, flush=True)
    os._exit(1)


class Storage:
    """The durable state: a snapshot of everything, and a log of numbered changes."""

    def __init__(self, data: Path, bug: str, version: str) -> None:
        self.data, self.bug, self.has_stalled = data, bug, False
        self.keys_field = f"keys{version}" if bug == "new_format" else "keys"
        self.file = os.open(data / "log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
        self.number, self.term, self.vote, self.base, self.base_term = 0, 0, "", 0, 0
        self.keys: dict[str, str] = {}
        """The keys at the index `base`, which `entries` follow."""
        self.entries: list[Entry] = []
        self.recover()
        if bug == "index_outlives_rename":
            self.index_file = os.open(data / "index", os.O_RDWR | os.O_CREAT)
            if (stored := json.loads(os.read(self.index_file, 32) or "[0, 0]"))[0] > self.last:
                (self.base, self.base_term), self.entries = stored, []
            self.save_index()
        self.save_snapshot(truncates_first=bug == "recovery_truncates_first")

    @property
    def last(self) -> int:
        return self.base + len(self.entries)

    def term_at(self, index: int) -> int:
        return self.entries[index - self.base - 1][0] if index > self.base else self.base_term

    def encode(self, **fields: object) -> bytes:
        text = json.dumps({"state": [self.number, self.term, self.vote], **fields}).encode()
        return b"%08x%s\n" % (zlib.crc32(text), text)

    def decode(self, line: bytes) -> Json | None:
        return json.loads(line[8:]) if line[:8] == b"%08x" % zlib.crc32(line[8:-1]) else None

    def recover(self) -> None:
        if (path := self.data / "snapshot").exists():
            snapshot = self.decode(path.read_bytes()) or die("the snapshot is damaged")
            (self.number, self.term, self.vote), (self.base, self.base_term) = snapshot["state"], snapshot["base"]
            self.keys, self.entries = snapshot.get(self.keys_field, {}), snapshot["entries"]
        records = list(map(self.decode, (self.data / "log").read_bytes().splitlines(keepends=True)))
        if records and not path.exists():
            die("the snapshot is missing")
        if records[-1:] == [None] and self.bug != "torn_tail_is_fatal":
            records.pop()
        for record in records:
            if not record and self.bug == "repair_drops_keys":
                self.base, self.base_term, self.keys, self.entries = self.last, self.term_at(self.last), {}, []
                return
            if not record or record["state"][0] > self.number + 1:
                die("the log has a gap")
            if record["state"][0] > self.number:
                self.number, self.term, self.vote = record["state"]
                self.entries[record["after"] - self.base :] = record["entries"]
        if self.bug == "vote_is_lost":
            self.vote = ""
        if self.bug == "deleted_key_returns":
            self.entries = [(term, NO_OP if command[0] == "delete" else command) for term, command in self.entries]

    def save(self, after: int, entries: list[Entry], *, syncs: bool = True) -> None:
        """Store the term and the vote, and replace the entries after an index."""
        self.number += 1
        record, since_s = self.encode(after=after, entries=entries), time.monotonic()
        try:
            while record:
                record = record[os.write(self.file, record) :]
            if syncs:
                os.fsync(self.file)
        except OSError as error:
            if self.bug != ("ignores_full_disk" if error.errno == errno.ENOSPC else "ignores_failed_fsync"):
                die(error)
        self.has_stalled |= time.monotonic() - since_s > STALL_S
        self.entries[after - self.base :] = entries

    def save_index(self) -> None:
        os.pwrite(self.index_file, json.dumps([self.base, self.base_term]).encode().ljust(32), 0)
        os.fdatasync(self.index_file)

    def save_snapshot(self, *, truncates_first: bool = False, in_place: bool = False, is_hasty: bool = False) -> None:
        path = self.data / ("snapshot" if in_place else "snapshot.new")
        fields = {"base": [self.base, self.base_term], "entries": self.entries, self.keys_field: self.keys}
        try:
            if truncates_first:
                os.ftruncate(self.file, 0)
            with path.open("wb") as file:
                file.write(self.encode(**fields))
                file.flush()
                os.fsync(file)
            if not in_place:
                path.rename(self.data / "snapshot")
            if is_hasty:
                self.save_index()
                return
            os.fsync(folder := os.open(self.data, os.O_RDONLY))
            os.close(folder)
            os.ftruncate(self.file, 0)
            os.fsync(self.file)
        except OSError as error:
            die(error)

    def defragment(self) -> None:
        if self.bug == "defragments_in_place":
            (self.data / "snapshot").unlink()
        time.sleep(DEFRAGMENTATION_S)
        self.save_snapshot()


class Node:
    """The protocol. `tick`, `receive` and `serve` take the lock, and the other methods need it."""

    def __init__(self, name: str, peers: list[str], disk: Storage, *, pre_votes: bool, forwards: bool) -> None:
        self.name, self.disk, self.bug, self.lock = name, disk, disk.bug, threading.Lock()
        self.outboxes = {peer: queue.Queue[bytes]() for peer in peers}
        self.uses_pre_votes = pre_votes
        self.forwards = forwards
        self.forwarded: dict[float, Future[Json]] = {}
        self.has_heard = threading.Event()
        """Set by each message from a leader."""
        self.awaits_snapshot = set[str]()
        self.keys, self.commit, self.leader = dict(disk.keys), disk.base, ""
        self.now, self.heard, self.read_number = 0, -ELECTION_TICKS, 0
        self.pre_votes, self.votes, self.holes = set[str](), set[str](), set[int]()
        self.sent, self.match, self.confirmed, self.contact, self.clocks = (dict.fromkeys(peers, 0) for _ in range(5))
        self.writes: dict[int, tuple[list[str], Future[Json]]] = {}
        self.reads: list[tuple[int, str, Future[Json]]] = []
        self.retries: list[list[str]] = []
        self.reset_timer()

    @property
    def leads(self) -> bool:
        return self.leader == self.name

    @property
    def members(self) -> list[str]:
        """The nodes whose key is not "removed". That is safe only as long as a single follower leaves and joins."""
        return [node for node in (self.name, *self.outboxes) if self.keys.get(node) != "removed"]

    @property
    def peers(self) -> list[str]:
        return [node for node in self.members if node != self.name]

    @property
    def quorum(self) -> int:
        return len(self.members) // 2 + 1 + (self.bug == "quorum_too_large") - (self.bug == "half_is_a_quorum")

    def majority(self, own: int, of_peers: dict[str, int]) -> int:
        return sorted([own, *(of_peers[peer] for peer in self.peers)])[-self.quorum]

    def send(self, peer: str, kind: str, **fields: object) -> None:
        if self.bug == "removal_is_permanent" and peer in self.keys:
            return
        message = {"kind": kind, "term": self.disk.term, "sender": self.name, "clock": time.time_ns(), **fields}
        self.outboxes[peer].put(json.dumps(message).encode() + b"\n")

    def receive(self, message: Json) -> None:
        with self.lock:
            peer = message["sender"]
            if self.bug == "stall_is_permanent" and self.disk.has_stalled:
                return
            if self.bug == "orders_by_wall_clock" and message["clock"] < self.clocks[peer]:
                return
            self.clocks[peer] = message["clock"]
            if message["kind"] == "campaign" and (self.leads or self.now - self.heard < ELECTION_TICKS - 2):
                return
            if message["term"] > self.disk.term and not message.get("is_trial"):
                self.save_vote(message["term"], "")
                self.follow("")
            getattr(self, f"on_{message['kind']}")(message, peer)

    # Elections

    def reset_timer(self) -> None:
        self.deadline = self.now + random.randint(ELECTION_TICKS, 2 * ELECTION_TICKS)

    def save_vote(self, term: int, candidate: str) -> None:
        self.disk.term, self.disk.vote = term, candidate
        self.disk.save(self.disk.last, [], syncs=self.bug != "vote_is_not_synced")

    def follow(self, leader: str) -> None:
        if self.bug == "hidden_retry":
            self.retries += [command for command, _ in self.writes.values()]
        while leader and self.retries:
            self.send(leader, "retry", command=self.retries.pop())
        for response in [write[-1] for write in self.writes.values()] + [read[-1] for read in self.reads]:
            response.set_result({"error": "deposed"})
        self.leader, self.pre_votes, self.votes, self.writes, self.reads = leader, set(), set(), {}, []

    def tick(self) -> None:
        with self.lock:
            self.now += 1
            if self.leads:
                self.reset_timer()
                self.replicate(*self.peers)
                is_cut_off = self.now - self.majority(self.now, self.contact) > STEP_DOWN_TICKS
                if is_cut_off and self.bug != "deaf_leader_stays":
                    self.follow("")
            elif self.now >= self.deadline and self.name in self.members:
                self.campaign(is_trial=self.uses_pre_votes)

    def campaign(self, *, is_trial: bool) -> None:
        self.follow("")
        self.reset_timer()
        (self.pre_votes if is_trial else self.votes).add(self.name)
        if not is_trial:
            self.save_vote(self.disk.term + 1, self.name)
        for peer in self.peers:
            self.send(peer, "campaign", last=[self.disk.term_at(self.disk.last), self.disk.last], is_trial=is_trial)

    def on_campaign(self, message: Json, peer: str) -> None:
        if message["last"] < [self.disk.term_at(self.disk.last), self.disk.last]:
            return
        if message["is_trial"]:
            self.send(peer, "pre_vote", term=message["term"])
        elif message["term"] == self.disk.term and self.disk.vote in ("", peer):
            self.save_vote(self.disk.term, peer)
            self.reset_timer()
            self.send(peer, "vote")

    def on_pre_vote(self, _: Json, peer: str) -> None:
        if self.pre_votes:
            self.pre_votes.add(peer)
        if len(self.pre_votes) >= self.quorum:
            self.campaign(is_trial=False)

    def on_vote(self, message: Json, peer: str) -> None:
        if self.votes and (message["term"] == self.disk.term or self.bug == "late_vote_counts"):
            self.votes.add(peer)
        if len(self.votes) >= self.quorum:
            self.leader, self.votes = self.name, set()
            for other in self.outboxes:
                self.sent[other], self.match[other], self.contact[other] = self.disk.last, 0, self.now
            self.propose(NO_OP)

    # The leader

    def serve(self, command: list[str]) -> Json:
        if self.forwards and command[0] == "put" and self.leader not in ("", self.name):
            return self.forward(command)
        response = Future[Json]()
        with self.lock:
            if command == ["status"]:
                return {"result": {"leader": self.leader or None, "term": self.disk.term}}
            if command == ["members"]:
                return {"result": self.members}
            if command == ["defragment"]:
                self.disk.defragment()
                return {}
            if not self.leads:
                return {"error": "not the leader"}
            is_pending = any(pending[:2] == command[:2] for pending, _ in self.writes.values())
            if is_pending and self.bug == "concurrent_puts_mix" and command[0] == "put":
                command[2] += "?"
            if command[0] != "get":
                self.propose(command)
                self.writes[self.disk.last] = command, response
            elif self.bug == ("unconfirmed_read" if self.has_committed() else "early_read") or self.is_sure():
                return {"result": self.keys.get(command[1])}
            else:
                self.read_number += 1
                self.reads.append((self.read_number, command[1], response))
                self.replicate(*self.peers)
        return response.result()

    def is_sure(self) -> bool:
        return self.bug == "idle_leader_is_sure" and self.has_committed() and self.commit == self.disk.last

    def forward(self, command: list[str]) -> Json:
        number = random.random()
        response = self.forwarded[number] = Future()
        for attempt in range(2 if self.bug == "forwards_again" else 1):
            if attempt:  # On a busy machine, a retry by the clock would come before any other write of its key.
                self.has_heard.clear()
                self.has_heard.wait()
            leader = self.leader
            if leader is not None and leader in self.outboxes:
                self.send(leader, "forward", command=command, number=number)
            with contextlib.suppress(TimeoutError):
                return response.result(FORWARD_S)
        return {"error": "no response"}

    def on_forward(self, message: Json, peer: str) -> None:
        if self.leads:
            response = Future[Json]()
            response.add_done_callback(
                lambda _: self.send(peer, "forwarded", number=message["number"], response=response.result())
            )
            self.propose(message["command"])
            self.writes[self.disk.last] = message["command"], response

    def on_forwarded(self, message: Json, _: str) -> None:
        if response := self.forwarded.pop(message["number"], None):
            response.set_result(message["response"])

    def has_committed(self) -> bool:
        return self.disk.term_at(self.commit) == self.disk.term

    def on_retry(self, message: Json, _: str) -> None:
        if self.leads:
            self.propose(message["command"])

    def propose(self, command: list[str]) -> None:
        self.disk.save(self.disk.last, [(self.disk.term, command)], syncs=self.bug != "leader_does_not_sync")
        self.replicate(*self.peers)

    def replicate(self, *peers: str) -> None:
        disk = self.disk
        for peer in peers:
            if self.sent[peer] < disk.base and self.bug == "index_outlives_rename":  # No append follows, as in etcd.
                self.send(peer, "snapshot", base=[self.commit, disk.term_at(self.commit)], keys=self.keys)
                self.sent[peer] = self.commit
            elif self.sent[peer] < disk.base and peer not in self.awaits_snapshot:
                if self.bug == "snapshot_sent_once":
                    self.awaits_snapshot.add(peer)
                self.send(peer, "snapshot", base=[disk.base, disk.base_term], keys=disk.keys)
            after = max(self.sent[peer], disk.base)
            batch = enumerate(disk.entries[after - disk.base :][:BATCH], after + 1)
            entries = [(term, NO_OP if index in self.holes else command) for index, (term, command) in batch]
            previous, self.sent[peer] = [after, disk.term_at(after)], after + len(entries)
            self.send(peer, "append", previous=previous, entries=entries, commit=self.commit, read=self.read_number)

    def on_ack(self, message: Json, peer: str) -> None:
        if not self.leads or message["term"] != self.disk.term:
            return
        self.contact[peer], self.confirmed[peer] = self.now, max(self.confirmed[peer], message["read"])
        if self.bug == "any_response_confirms":
            self.confirmed[peer] = self.read_number
        if message["ok"]:
            self.match[peer] = max(self.match[peer], message["index"])
            self.awaits_snapshot.discard(peer)
        elif self.bug != "remembers_progress" or message["last"] >= self.match[peer]:
            self.sent[peer] = min(self.sent[peer], message["index"])
        if self.disk.term_at(index := self.majority(self.disk.last, self.match)) == self.disk.term:
            self.apply(index)
        confirmed = self.majority(self.read_number, self.confirmed)
        while self.reads and self.reads[0][0] <= confirmed and self.has_committed():
            _, key, response = self.reads.pop(0)
            response.set_result({"result": self.keys.get(key)})

    # All nodes

    def on_append(self, message: Json, peer: str) -> None:
        disk, (after, term), entries = self.disk, message["previous"], message["entries"]
        if message["term"] < disk.term:
            self.send(peer, "ack", ok=False, index=self.commit, last=disk.last, read=0)
            return
        self.follow(peer)
        self.reset_timer()
        self.has_heard.set()
        self.heard, end = self.now, after + len(entries)
        if not self.has(after, term):
            index = min(self.commit, after - 1)  # After a bug, even committed entries may differ.
            self.send(peer, "ack", ok=False, index=index, last=disk.last, read=message["read"])
            return
        while entries and self.has(after + 1, entries[0][0]):
            after, entries = after + 1, entries[1:]
        if entries:
            disk.save(after, entries)
        if self.bug == "catch_up_leaves_hole":
            self.holes.update(range(after + 1, min(message["commit"], end) + 1))
        self.apply(min(message["commit"], end))
        self.send(peer, "ack", ok=True, index=end, read=message["read"])

    def has(self, index: int, term: int) -> bool:
        return index <= self.disk.base or (index <= self.disk.last and self.disk.term_at(index) == term)

    def on_snapshot(self, message: Json, _: str) -> None:
        disk = self.disk
        if message["term"] < disk.term and self.bug == "old_snapshot_installed":
            self.keys = message["keys"]
        if message["term"] < disk.term or self.has(*message["base"]):
            return
        tail = disk.entries[self.commit - disk.base :] if self.bug == "tail_outlives_snapshot" else []
        (disk.base, disk.base_term), disk.keys = message["base"], message["keys"]
        disk.entries = [(disk.base_term, command) for _, command in tail]
        self.keys, self.commit = dict(disk.keys), disk.base
        print("received a snapshot", flush=True)
        disk.save_snapshot(in_place=self.bug == "installs_in_place", is_hasty=self.bug == "index_outlives_rename")

    def apply(self, index: int) -> None:
        disk = self.disk
        while self.commit < index:
            match disk.entries[self.commit - disk.base][1]:
                case ["put", key, value]:
                    self.keys[key] = value
                case ["delete", key]:
                    self.keys.pop(key, None)
            self.commit += 1
            if self.commit in self.writes:
                self.writes.pop(self.commit)[1].set_result({})
        if (count := self.commit - disk.base) >= COMPACTS_AFTER:
            disk.base, disk.base_term = self.commit, disk.term_at(self.commit)
            disk.keys, disk.entries = dict(self.keys), disk.entries[count:]
            disk.save_snapshot(
                truncates_first=self.bug == "compaction_truncates_first", in_place=self.bug == "compacts_in_place"
            )


def split(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def deliver(peer: str, outbox: queue.Queue[bytes]) -> None:
    while True:
        with contextlib.suppress(OSError), socket.create_connection(split(peer)) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                connection.sendall(outbox.get())
        time.sleep(TICK_S)
        outbox.queue.clear()


def listen(address: str, respond: Callable[[Any], Json | None]) -> None:
    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError, json.JSONDecodeError):
                for line in self.rfile:
                    if (response := respond(json.loads(line))) is not None:
                        self.wfile.write(json.dumps(response).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        request_queue_size, allow_reuse_address, daemon_threads = 256, True, True

    threading.Thread(target=Server(split(address), Handler).serve_forever, daemon=True).start()


def run(node: Node, client: str, until: Callable[[], bool] = lambda: False) -> None:
    listen(node.name, node.receive)
    listen(client, node.serve)
    for link in node.outboxes.items():
        threading.Thread(target=deliver, args=link, daemon=True).start()
    while not until():
        time.sleep(TICK_S)
        node.tick()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("client", "peer", "peers", "data", "version", "pre_votes", "forwards"):
        parser.add_argument(name)
    parser.add_argument("--bug", choices=["none", *BUGS], default="none")
    options = parser.parse_args()
    disk = Storage(Path(options.data), options.bug, options.version)
    peers = options.peers.split(",")
    node = Node(options.peer, peers, disk, pre_votes=options.pre_votes == "yes", forwards=options.forwards == "yes")
    run(node, options.client)


if __name__ == "__main__":
    main()
