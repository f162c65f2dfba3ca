"""A replicated key-value store without a leader (Attiya, Bar-Noy and Dolev), with one bug for the tutorial.

Usage: quorumdb.py PORT DATA_FOLDER PEER...

Every request reads the key's newest record from a majority of the nodes, and ends once its result is on a majority.
Any two majorities share a node, so a read meets every acknowledged write.
"""

import json
import os
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

MISSING = [0, "", None]  # A record is [version, unique ID, value]. The greater record wins.


class Replica:
    """This node's records, in memory and in an append-only log."""

    def __init__(self, folder):
        self.records, self.lock = {}, threading.Lock()
        self.log = (folder / "log").open("ab")
        os.fsync(self.log.fileno())
        os.fsync(os.open(folder, os.O_RDONLY))
        for line in (folder / "log").read_bytes().splitlines():
            with suppress(ValueError):  # A crash can leave an incomplete line.
                self.records.update(json.loads(line))
        print(f"recovered {len(self.records)} keys", flush=True)

    def merge(self, key, record):
        """Store the record if it is newer, and return the key's newest record."""
        with self.lock:
            if record > self.records.get(key, MISSING):
                self.append({key: record})
                self.records[key] = record
            return self.records.get(key, MISSING)

    def append(self, entry):
        try:
            self.log.write(b"\n" + json.dumps(entry).encode())
            self.log.flush()
        except OSError as error:
            print(f"cannot write the log: {error}", flush=True)
            os._exit(1)


def merge_on_peer(peer, key, record):
    with closing(HTTPConnection(peer, timeout=1)) as connection:
        connection.request("POST", key, json.dumps(record))
        return json.load(connection.getresponse())


def merge_on_majority(key, record):
    """Send the record to all nodes, and return the newest records of the first majority that responds."""
    pool = ThreadPoolExecutor(len(peers))
    calls = [pool.submit(merge_on_peer, peer, key, record) for peer in peers]
    pool.shutdown(wait=False)
    records = [replica.merge(key, record)]
    for call in as_completed(calls):
        if not call.exception():
            records.append(call.result())
        if 2 * len(records) > len(peers) + 1:
            return records
    raise TimeoutError("no majority")


class Handler(BaseHTTPRequestHandler):
    """GET and PUT for clients, and POST for peers. The path is the key."""

    def do_GET(self):
        records = merge_on_majority(self.path, MISSING)
        newest = max(records)
        if min(records) < newest:  # Its write may be incomplete, and no later read may miss it.
            merge_on_majority(self.path, newest)
        self.respond(404 if newest == MISSING else 200, {"value": newest[2]})

    def do_PUT(self):
        value, newest = self.read_body()["value"], max(merge_on_majority(self.path, MISSING))
        merge_on_majority(self.path, [newest[0] + 1, uuid.uuid4().hex, value])
        self.respond(200, {})

    def do_POST(self):
        self.respond(200, replica.merge(self.path, self.read_body()))

    def read_body(self):
        return json.loads(self.rfile.read(int(self.headers["Content-Length"])))

    def respond(self, status, body):
        content = json.dumps(body).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", len(content))
        self.end_headers()
        self.wfile.write(content)


class Server(ThreadingHTTPServer):
    request_queue_size = 256


if __name__ == "__main__":
    port, folder, *peers = sys.argv[1:]
    replica = Replica(Path(folder))
    Server(("127.0.0.1", int(port)), Handler).serve_forever()
