"""A tiny database. Reads and writes go to all nodes, and complete when `enough` of them have responded.

If a majority is enough, that is sound (Attiya, Bar-Noy and Dolev, 1995). If one is, a cut makes it lose writes.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

client, peer, others, data, enough = sys.argv[1:]
nodes, lock, sending = [peer, *others.split(",")], threading.Lock(), ThreadPoolExecutor(64)
Version = tuple[int, str, str]
"""Version number, writer and value."""


def keep(key: str, new: Version) -> Version:
    """Return this node's newest version, after persisting it."""
    file = Path(data, key)
    with lock:
        old = tuple(json.loads(file.read_text())) if file.exists() else (0, "", "")
        if new > old:
            with file.with_suffix(".new").open("w") as saved:
                json.dump(new, saved)
                saved.flush()
                os.fsync(saved.fileno())
            file.with_suffix(".new").replace(file)
        return max(old, new)


def share(key: str, new: Version) -> Version:
    """Return the newest version among a quorum."""

    def tell(node: str) -> Version:
        return tuple(json.load(urlopen(Request(f"http://{node}/{key}", json.dumps(new).encode()), timeout=0.3)))

    told = [sending.submit(tell, node) for node in nodes]
    found = [each.result() for each in told if not each.exception()]
    if len(found) < int(enough):
        raise ConnectionError("too few nodes respond")
    return max(found)


class Node(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        count, _, value = share(self.path[1:], share(self.path[1:], (0, "", "")))
        self.answer(value, 200 if count else 404)

    def do_PUT(self) -> None:
        newest = share(self.path[1:], (0, "", ""))
        share(self.path[1:], (newest[0] + 1, f"{peer} {time.monotonic_ns()}", self.body()))
        self.answer("")

    def do_POST(self) -> None:
        """Handle a peer's request."""
        self.answer(json.dumps(keep(self.path[1:], tuple(json.loads(self.body())))))

    def body(self) -> str:
        return self.rfile.read(int(self.headers["Content-Length"])).decode()

    def answer(self, text: str, status: int = 200) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        pass


servers = [ThreadingHTTPServer((host, int(port)), Node) for host, port in (peer.split(":"), client.split(":"))]
threading.Thread(target=servers[0].serve_forever).start()
servers[1].serve_forever()
