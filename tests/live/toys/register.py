"""A tiny database. Reads and writes go to all nodes, and complete when `enough` of them have responded.

If a majority is enough, that is sound (Attiya, Bar-Noy and Dolev, 1995). If one is, a cut makes it lose writes.
n1 always reports that it leads term 1. The variable MODE, or a file next to the data folder, turns on one of `MODES`.
"""

from __future__ import annotations

import errno
import json
import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

MODES = {
    "segfaults": "prints a sanitizer's report and dies of SIGSEGV at a client's write, until its next start",
    "panics": "logs a panic at each write of a client, and keeps running",
    "segfaults_if_full": "dies of SIGSEGV if it cannot save",
    "hoards": "acknowledges writes that no peer has",
    "forgets": "starts without its data",
    "diverges": "reports a digest of its own",
    "usurps": "reports that it leads term 1",
    "refuses": "refuses its clients",
    "wedged": "refuses its clients until its next start",
    "deaf": "refuses its peers until its next start",
    "patchy": "refuses to read the keys k1 to k8, and has lost k9",
    "needs_all": "serves only if all nodes respond",
}
client, peer, others, data, enough = sys.argv[1:]
nodes, lock, sending = [peer, *others.split(",")], threading.Lock(), ThreadPoolExecutor(64)
Version = tuple[int, str, str]
"""Version number, writer and value."""


def has(mode: str) -> bool:
    return os.environ.get("MODE") == mode or Path(data).with_name(mode).exists()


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

    if has("hoards"):
        return keep(key, new)
    told = [sending.submit(tell, node) for node in nodes]
    found = [each.result() for each in told if not each.exception()]
    if len(found) < (len(nodes) if has("needs_all") else int(enough)):
        raise ConnectionError("too few nodes respond")
    return max(found)


class Node(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/status":
            leader, digest = os.environ["NODE"] if has("usurps") else "n1", peer if has("diverges") else "same"
            self.answer(json.dumps({"leader": leader, "term": 1, "applied": 1, "digest": digest}))
            return
        if has("refuses") or has("wedged"):
            self.answer("", 503)
            return
        if has("patchy") and self.path.startswith("/k"):
            self.answer("", 404 if self.path == "/k9" else 503)
            return
        count, _, value = share(self.path[1:], share(self.path[1:], (0, "", "")))
        self.answer(value, 200 if count else 404)

    def do_PUT(self) -> None:
        if has("refuses") or has("wedged"):
            self.answer(self.body(), 503)
            return
        if has("panics"):
            print("panic: index out of range", flush=True)
        if has("segfaults"):
            print("==1==ERROR: AddressSanitizer: heap-use-after-free", flush=True)
            os.kill(os.getpid(), signal.SIGSEGV)
        newest = share(self.path[1:], (0, "", ""))
        share(self.path[1:], (newest[0] + 1, f"{peer} {time.monotonic_ns()}", self.body()))
        self.answer("")

    def do_POST(self) -> None:
        """Handle a peer's request."""
        if has("deaf"):
            self.answer(self.body(), 503)
            return
        try:
            self.answer(json.dumps(keep(self.path[1:], tuple(json.loads(self.body())))))
        except OSError as error:
            if error.errno == errno.ENOSPC and has("segfaults_if_full"):
                os.kill(os.getpid(), signal.SIGSEGV)
            raise

    def body(self) -> str:
        return self.rfile.read(int(self.headers["Content-Length"])).decode()

    def answer(self, text: str, status: int = 200) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))  # Otherwise a kill can leave an empty value.
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        pass


for temporary in ("segfaults", "wedged", "deaf"):
    Path(data).with_name(temporary).unlink(missing_ok=True)
for stored in Path(data).iterdir() if has("forgets") else ():
    stored.unlink()
ThreadingHTTPServer.request_queue_size = 128
servers = [ThreadingHTTPServer((host, int(port)), Node) for host, port in (peer.split(":"), client.split(":"))]
threading.Thread(target=servers[0].serve_forever).start()
servers[1].serve_forever()
