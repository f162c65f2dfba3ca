"""A Raft key-value store with fixed members and no snapshots. It is correct unless --bug names one of `BUGS`.

Followers forward requests to the leader, or redirect the client with ``--served-by leader``. The first leader is n1.
A read with ``?stale`` returns the node's own copy.
If the variable STORE_TRUTH names a file, every node appends what it really did to that file, for truth.py.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import json
import os
import random
import socket
import threading
import time
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

BUGS = {
    "acks_early": "acknowledges a write whose commit is late",
    "big_batch_crashes": "exits when it receives many entries at once",
    "crash_on_step_down": "exits when it loses its leadership",
    "deadlock_on_step_down": "hangs when it loses its leadership",
    "follower_reads": "serves reads from its own copy as a follower",
    "forwards_to_first_leader": "keeps forwarding requests to the first leader that it has followed",
    "leader_reads_alone": "serves a read without confirming its leadership",
    "log_not_flushed": "keeps new entries in memory until its term changes",
    "no_backtracking": "never sends older entries to a follower that rejects an append",
    "no_truncation": "keeps its own entry where the leader has another one",
    "reads_before_first_commit": "begins its term without an empty entry, and serves reads at once",
    "replay_skips_last": "does not apply the last entry that it has read from its disk",
    "skips_lost_entries": "never sends writes again whose append got no response",
    "term_not_saved": "restarts in term 0, without its vote",
    "timeout_is_failure": "reports that a write had no effect if its commit is late",
    "vote_ignores_log": "votes for a candidate whose log is behind its own",
    "waits_for_all": "commits an entry only when all nodes have it",
}

HEARTBEAT_S = 0.1
ELECTION_TIMEOUT_S = 0.5
HEAD_START_S = 3
"""The time for which the other nodes of a new cluster wait for n1 to become the leader."""
PEER_TIMEOUT_S = 0.7
REQUEST_TIMEOUT_S = 1.5
LATE_COMMIT_S = 0.15
TICK_S = 0.05
MAX_BATCH = 100
BIG_BATCH = 25

OK = 200
REDIRECT = 307
ABSENT = 404
REFUSED = 421
"""The status of a request that had no effect."""
UNAVAILABLE = 503
"""The status of a request that may still take effect."""

Message = dict[str, Any]


class Entry(NamedTuple):
    term: int
    key: str | None = None
    value: str | None = None


def spawn(function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def crash(reason: str) -> NoReturn:
    print(reason, flush=True)
    os._exit(1)


def encode(message: Message) -> bytes:
    return json.dumps(message).encode() + b"\n"


def parse_address(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)


class WriteAheadLog:
    """A file with one checksummed record per line. The node exits at any disk error."""

    def __init__(self, folder: Path) -> None:
        self.recovered: list[Message] = []
        self._buffer = bytearray()
        path = folder / "wal"
        with self._exit_on_error():
            content = path.read_bytes() if path.exists() else b""
            for line in content.splitlines(keepends=True):
                checksum, _, payload = line.partition(b" ")
                if checksum != b"%08x" % zlib.crc32(payload) or not payload:
                    break  # A torn write, which was never acknowledged.
                self.recovered.append(json.loads(payload))
                self._buffer += line
            # After a failed fsync, readable records may be missing on the disk. Only a new file makes them durable.
            copy = folder / "wal.new"
            self._file = copy.open("wb")
            self.sync()
            copy.replace(path)
            descriptor = os.open(folder, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)

    def append(self, record: Message) -> None:
        payload = encode(record)
        self._buffer += b"%08x %s" % (zlib.crc32(payload), payload)

    def sync(self) -> None:
        with self._exit_on_error():
            self._file.write(self._buffer)
            self._file.flush()
            os.fsync(self._file.fileno())
        self._buffer.clear()

    @contextlib.contextmanager
    def _exit_on_error(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            crash(f"cannot use the write-ahead log: {error}")


class Peer:
    """The connections to another node, and its progress in the term that this node leads."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.match_index = 0
        self.confirmed_s = 0.0
        """When the leader sent the latest append that got a response."""
        self._idle: list[socket.socket] = []

    def call(self, message: Message, timeout_s: float = PEER_TIMEOUT_S) -> Message | None:
        """Send the message once, and return the response, or None if there is none."""
        try:
            connection = self._connect()
            connection.settimeout(timeout_s)
            connection.sendall(encode(message))
            with connection.makefile("rb") as stream:
                response: Message = json.loads(stream.readline())
        except (OSError, ValueError):
            self._idle.clear()
            return None
        self._idle.append(connection)
        return response

    def _connect(self) -> socket.socket:
        try:
            return self._idle.pop()
        except IndexError:
            return socket.create_connection(parse_address(self.address), PEER_TIMEOUT_S)


class Node:
    """One member. `lock` guards all of its state, and is released while it waits for a peer."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.bug: str = options.bug
        self.forwards: bool = options.served_by == "all"
        self.identity = {"name": options.id, "peer": options.listen, "http": options.advertise or options.http}
        self.peers = {address: Peer(address) for address in options.peers.split(",") if address}
        self.majority = (len(self.peers) + 1) // 2 + 1
        self.truth = os.open(os.environ.get("STORE_TRUTH", os.devnull), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        self.lock = threading.Condition()

        self.term = 0
        self.voted_for: str | None = None
        self.log = [Entry(0)]
        self.commit_index = 0
        self.values: dict[str, str | None] = {}
        self.leader: Message | None = None
        self.forward_to = ""
        self.votes = 0
        self.first_index_of_term = 0
        self.latest_read_s = 0.0
        self.election_s = 0.0

        self.wal = WriteAheadLog(options.data)
        self.recover()
        self.recovered_index = self.last_index
        self.record("routing", is_broken=False)
        self.postpone_election()

    @property
    def is_leader(self) -> bool:
        return self.leader == self.identity

    @property
    def last_index(self) -> int:
        return len(self.log) - 1

    def record(self, event: str, **fields: object) -> None:
        """Append an event to the ground truth."""
        os.write(self.truth, encode({"event": event, "at_s": time.monotonic(), "node": self.identity["peer"]} | fields))

    # Persistence

    def recover(self) -> None:
        for record in self.wal.recovered:
            if "entries" in record:
                self.log[record["index"] :] = map(Entry._make, record["entries"])
            elif self.bug == "term_not_saved":
                self.record("term_lost")
            else:
                self.term = record["term"]
                self.voted_for = record["voted_for"]

    def save_term(self, term: int, voted_for: str | None) -> None:
        self.term = term
        self.voted_for = voted_for
        self.wal.append({"term": term, "voted_for": voted_for})
        self.wal.sync()

    def save_entries(self, index: int, entries: list[Entry]) -> None:
        """Replace the log from `index` on."""
        self.log[index:] = entries
        self.wal.append({"index": index, "entries": entries})
        if self.bug != "log_not_flushed":
            self.wal.sync()

    # Elections

    def postpone_election(self) -> None:
        self.election_s = time.monotonic() + ELECTION_TIMEOUT_S * random.uniform(1, 2)
        if self.last_index == 0 and self.identity["name"] != "n1":
            self.election_s += HEAD_START_S

    def run_election_timer(self) -> NoReturn:
        ticked_s = time.monotonic()
        while True:
            time.sleep(TICK_S)
            now_s = time.monotonic()
            if now_s - ticked_s > 3 * TICK_S:
                self.record("stall", began_s=ticked_s)
            ticked_s = now_s
            with self.lock:
                if not self.is_leader and now_s >= self.election_s:
                    self.campaign()

    def campaign(self) -> None:
        self.leader = None
        self.votes = 0
        self.save_term(self.term + 1, self.identity["name"])
        self.postpone_election()
        last = [self.log[-1].term, self.last_index]
        request = {"type": "vote", "term": self.term, "candidate": self.identity["name"], "last": last}
        for peer in self.peers.values():
            spawn(self.request_vote, peer, request)
        self.count_vote()

    def request_vote(self, peer: Peer, request: Message) -> None:
        if response := peer.call(request):
            with self.lock:
                self.observe_term(response["term"])
                if response["granted"] and self.term == request["term"]:
                    self.count_vote()

    def on_vote(self, request: Message) -> Message:
        self.observe_term(request["term"])
        is_free = request["term"] == self.term and self.voted_for in (None, request["candidate"])
        is_up_to_date = request["last"] >= [self.log[-1].term, self.last_index]
        granted = is_free and (is_up_to_date or self.bug == "vote_ignores_log")
        if granted:
            self.save_term(self.term, request["candidate"])
            self.postpone_election()
        return {"term": self.term, "granted": granted}

    def count_vote(self) -> None:
        self.votes += 1
        if self.votes != self.majority:
            return
        print(f"leader of term {self.term}", flush=True)
        self.record("routing", is_broken=False)
        self.leader = self.identity
        self.first_index_of_term = len(self.log)
        for peer in self.peers.values():
            peer.match_index = 0
            spawn(self.replicate, peer, self.term, len(self.log))
        if self.bug != "reads_before_first_commit":
            self.propose(Entry(self.term))

    def observe_term(self, term: int) -> None:
        if term <= self.term:
            return
        if self.is_leader:
            self.step_down()
        self.leader = None
        self.save_term(term, None)
        self.lock.notify_all()

    def step_down(self) -> None:
        print("stepping down", flush=True)
        self.postpone_election()
        if self.bug == "crash_on_step_down":
            self.record("crash")
            crash("fatal: replication is still running")
        if self.bug == "deadlock_on_step_down":
            self.record("deadlock")
            threading.Event().wait()

    # Replication

    def propose(self, entry: Entry) -> None:
        self.save_entries(len(self.log), [entry])
        self.advance_commit()

    def replicate(self, peer: Peer, term: int, next_index: int) -> None:
        """Send entries and heartbeats to one follower until the term ends."""
        sent_s = 0.0
        backtracks = self.bug != "no_backtracking"

        def has_work() -> bool:
            return next_index <= self.last_index or self.latest_read_s > sent_s

        while True:
            with self.lock:
                self.lock.wait_for(has_work, HEARTBEAT_S)
                if self.term != term:
                    return
                sent_s = time.monotonic()
                request = self.append_request(next_index)
            entries = request["entries"]
            response = peer.call(request)
            with self.lock:
                if response:
                    self.observe_term(response["term"])
                if self.term != term:
                    return
                if response:
                    peer.confirmed_s = sent_s
                    if response["accepted"]:
                        next_index += len(entries)
                        self.note_match(peer, next_index - 1)
                        continue
                    if backtracks:
                        next_index = response["retry_from"]
                        continue
                    self.record("replication", node=peer.address, is_broken=True)
                elif self.bug == "skips_lost_entries" and any(entry.key for entry in entries):
                    next_index += len(entries)
                    backtracks = False
            time.sleep(HEARTBEAT_S)

    def append_request(self, index: int) -> Message:
        return {
            "type": "append",
            "term": self.term,
            "leader": self.identity,
            "index": index,
            "previous_term": self.log[index - 1].term,
            "entries": self.log[index : index + MAX_BATCH],
            "commit": self.commit_index,
        }

    def note_match(self, peer: Peer, index: int) -> None:
        if index > peer.match_index:
            self.record("replication", node=peer.address, is_broken=False)
        peer.match_index = index
        self.advance_commit()

    def replicated_index(self, copies: int) -> int:
        """Return the highest index that at least `copies` nodes have."""
        indexes = [self.last_index, *(peer.match_index for peer in self.peers.values())]
        return sorted(indexes)[-copies]

    def advance_commit(self) -> None:
        copies = len(self.peers) + 1 if self.bug == "waits_for_all" else self.majority
        index = self.replicated_index(copies)
        if self.log[index].term == self.term:
            self.commit(index)
        self.lock.notify_all()

    def on_append(self, request: Message) -> Message:
        self.observe_term(request["term"])
        if request["term"] < self.term:
            if self.bug == "vote_ignores_log" and not self.leader:
                self.election_s = 0  # The bug takes effect only if the outdated node is the first candidate.
            return {"term": self.term, "accepted": False}
        self.follow(request["leader"])
        index = request["index"]
        accepted = index <= len(self.log) and self.log[index - 1].term == request["previous_term"]
        if accepted:
            entries = [Entry(*entry) for entry in request["entries"]]
            self.merge(index, entries)
            self.commit(min(request["commit"], index - 1 + len(entries)))
        self.postpone_election()
        retry_from = len(self.log) if index > len(self.log) else max(1, index - MAX_BATCH)
        return {"term": self.term, "accepted": accepted, "retry_from": retry_from}

    def follow(self, leader: Message) -> None:
        if leader == self.leader:
            return
        self.leader = leader
        if not self.forward_to or self.bug != "forwards_to_first_leader":
            self.forward_to = leader["peer"]
        self.record("routing", is_broken=self.forwards and self.forward_to != leader["peer"])

    def merge(self, first_index: int, entries: list[Entry]) -> None:
        """Store the leader's entries from the first one that this log lacks."""
        if self.bug == "big_batch_crashes" and len(entries) > BIG_BATCH:
            self.record("crash")
            crash("fatal: frame too large")
        for index, entry in enumerate(entries, first_index):
            if index <= self.last_index:
                if self.log[index].term == entry.term:
                    continue
                if self.bug == "no_truncation":
                    self.record("diverged")
                    self.log[index] = self.log[index]._replace(term=entry.term)
                    continue
            if index <= self.commit_index:  # Only a bug overwrites a committed entry.
                self.record("commit_undone")
                self.commit_index = 0
                self.values.clear()
            self.save_entries(index, entries[index - first_index :])
            return

    def commit(self, index: int) -> None:
        """Apply the entries up to `index`."""
        while self.commit_index < index:
            self.commit_index += 1
            _, key, value = self.log[self.commit_index]
            changes = {} if key is None else {key: value}
            if changes and self.bug == "replay_skips_last" and self.commit_index == self.recovered_index:
                self.record("diverged")
                continue
            self.values |= changes
            self.record("applied", index=self.commit_index, changes=changes)
            if self.is_leader and self.commit_index >= self.first_index_of_term:
                is_first = self.commit_index == self.first_index_of_term
                self.record("leader_state", term=self.term, values=self.values if is_first else changes)

    # Requests of clients

    def status(self) -> Message:
        with self.lock:
            leader = self.leader["name"] if self.leader else None
            return {"leader": leader, "term": self.term, "last": self.last_index, "commit": self.commit_index}

    def route(self, key: str, value: str | None) -> Message:
        """Serve, redirect or forward a request. It is a read if `value` is None."""
        request = {"type": "client", "key": key, "value": value}
        with self.lock:
            if self.bug == "follower_reads" and value is None and not self.is_leader:
                return self.look_up(key)
            if self.is_leader or not self.leader:
                return self.on_client(request)
            if not self.forwards:
                return {"status": REDIRECT, "location": f"http://{self.leader['http']}/kv/{key}"}
            leader = self.peers[self.forward_to]
        return leader.call(request, REQUEST_TIMEOUT_S + PEER_TIMEOUT_S) or {"status": UNAVAILABLE}

    def on_client(self, request: Message) -> Message:
        if not self.is_leader:
            return {"status": REFUSED}
        if request["value"] is None:
            return self.read(request["key"])
        return self.write(request["key"], request["value"])

    def look_up(self, key: str) -> Message:
        return {"status": OK if key in self.values else ABSENT, "value": self.values.get(key)}

    def read(self, key: str) -> Message:
        began_s = time.monotonic()
        self.latest_read_s = began_s
        self.lock.notify_all()

        def is_safe() -> bool:
            confirmations = 1 + sum(peer.confirmed_s >= began_s for peer in self.peers.values())
            is_confirmed = confirmations >= self.majority or self.bug == "leader_reads_alone"
            is_current = self.commit_index >= self.first_index_of_term or self.bug == "reads_before_first_commit"
            return is_confirmed and is_current

        return self.look_up(key) if self.wait_in_term(is_safe, REQUEST_TIMEOUT_S) else {"status": UNAVAILABLE}

    def write(self, key: str, value: str) -> Message:
        self.propose(Entry(self.term, key, value))
        index = self.last_index
        wrong_status = {"acks_early": OK, "timeout_is_failure": REFUSED}.get(self.bug)
        timeout_s = LATE_COMMIT_S if wrong_status else REQUEST_TIMEOUT_S
        if self.wait_in_term(lambda: self.commit_index >= index, timeout_s):
            return {"status": OK}
        return {"status": wrong_status or UNAVAILABLE}

    def wait_in_term(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Return whether the condition became true in time, and before the term ended."""
        term = self.term
        is_in_time = self.lock.wait_for(lambda: self.term != term or condition(), timeout_s)
        is_withheld = self.replicated_index(self.majority) > self.commit_index
        if self.bug == "waits_for_all" and not is_in_time and is_withheld:
            self.record("commit_withheld")
        return is_in_time and self.term == term


def peer_responses(node: Node, stream: io.BufferedReader) -> Iterator[bytes]:
    """Yield the response to each message, which is a line of JSON."""
    handlers = {"vote": node.on_vote, "append": node.on_append, "client": node.on_client}
    for line in stream:
        try:
            request = json.loads(line)
        except ValueError:  # A fault has cut the message short.
            return
        with node.lock:
            response = handlers[request["type"]](request)
        yield encode(response)


def http_responses(node: Node, stream: io.BufferedReader) -> Iterator[bytes]:
    """Yield the response to each HTTP request. `http.server` would be slow to import, and to parse the headers."""
    while request_line := stream.readline():
        length = 0
        while (header := stream.readline()).endswith(b"\n") and header.strip():
            if header.lower().startswith(b"content-length:"):
                length = int(header.partition(b":")[2])
        body = stream.read(length)
        if header != b"\r\n" or len(body) < length:
            return
        method, path, _ = request_line.decode().split()
        response = respond(node, path, body.decode() if method == "PUT" else None)
        content = encode(response)
        head = f"HTTP/1.1 {response['status']} Status\r\nContent-Length: {len(content)}\r\n"
        if "location" in response:
            head += f"Location: {response['location']}\r\n"
        yield head.encode() + b"\r\n" + content


def respond(node: Node, path: str, value: str | None) -> Message:
    if path == "/status":
        return {"status": OK} | node.status()
    if not path.startswith("/kv/"):
        return {"status": ABSENT}
    key, _, query = path.removeprefix("/kv/").partition("?")
    if query == "stale":
        with node.lock:
            return node.look_up(key)
    began_s = time.monotonic()
    if value is None:
        response = node.route(key, None)
        node.record("get", began_s=began_s, key=key, **response)
    else:
        # The second record replaces the first, unless the node dies in between.
        node.record("put", began_s=began_s, key=key, value=value, status=UNAVAILABLE)
        response = node.route(key, value)
        node.record("put", began_s=began_s, key=key, value=value, **response)
    return response


def serve(node: Node, listener: socket.socket, responses: Callable[[Node, io.BufferedReader], Iterator[bytes]]) -> None:
    def handle(connection: socket.socket) -> None:
        with contextlib.suppress(ConnectionError, TimeoutError), connection, connection.makefile("rb") as stream:
            for response in responses(node, stream):
                connection.sendall(response)

    while True:
        connection, _ = listener.accept()
        spawn(handle, connection)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for option in ("--id", "--listen", "--http", "--peers"):
        parser.add_argument(option, required=True)
    parser.add_argument("--data", type=Path, required=True)
    parser.add_argument("--advertise", help="the address in redirects to this node; by default that of --http")
    parser.add_argument("--served-by", choices=["all", "leader"], default="all")
    parser.add_argument("--bug", choices=["none", *BUGS], default="none")
    options = parser.parse_args()

    node = Node(options)
    spawn(serve, node, socket.create_server(parse_address(options.listen)), peer_responses)
    spawn(serve, node, socket.create_server(parse_address(options.http)), http_responses)
    node.run_election_timer()


if __name__ == "__main__":
    main()
