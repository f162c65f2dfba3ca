"""A tiny database. Reads and writes go to all nodes, and complete when `enough` of them have responded.

If a majority is enough, that is sound (Attiya, Bar-Noy and Dolev, 1995). If one is, a cut makes it lose writes.
n1 always reports that it leads term 1. The variable MODE, or a file next to the data folder, turns on one of `MODES`.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
import signal
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

MODES = {
    "dead": "exits at every start",
    "segfaults": "prints a sanitizer's report and dies of SIGSEGV at a client's write, until its next start",
    "n2_segfaults_once": "n2 dies of SIGSEGV at its first write after the bench's readiness probe",
    "panics": "logs a panic at each write of a client, and keeps running",
    "segfaults_if_full": "dies of SIGSEGV if it cannot save",
    "hoards": "acknowledges writes that no peer has",
    "forgets": "starts without its data",
    "diverges": "reports a digest of its own",
    "usurps": "reports that it leads term 1",
    "refuses": "refuses its clients",
    "needs_all": "serves only if all nodes respond",
}
client, peer, others, data, enough = sys.argv[1:]
nodes = [peer, *others.split(",")]
lock = threading.Lock()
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
    if has("hoards"):
        return keep(key, new)
    found: list[Version] = []

    def tell(node: str) -> None:
        host, port = node.split(":")
        body = json.dumps(new)
        with contextlib.suppress(OSError, ValueError), socket.create_connection((host, int(port)), 0.3) as connection:
            connection.sendall(f"POST /{key} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            _, _, response = connection.makefile("rb").read().partition(b"\r\n\r\n")
            found.append(tuple(json.loads(response)))

    threads = [threading.Thread(target=tell, args=(node,)) for node in nodes]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if len(found) < (len(nodes) if has("needs_all") else int(enough)):
        raise ConnectionError("too few nodes respond")
    return max(found)


def get(key: str, _: str) -> tuple[int, str]:
    if key == "status":
        leader, digest = os.environ["NODE"] if has("usurps") else "n1", peer if has("diverges") else "same"
        return 200, json.dumps({"leader": leader, "term": 1, "applied": 1, "digest": digest})
    if has("refuses"):
        return 503, ""
    if not key:  # The bench probes the root during a slow start.
        return 404, ""
    count, _, value = share(key, share(key, (0, "", "")))
    return 200 if count else 404, value


def put(key: str, value: str) -> tuple[int, str]:
    if has("refuses"):
        return 503, ""
    if has("panics"):
        print("panic: index out of range", flush=True)
    if has("segfaults"):
        print("==1==ERROR: AddressSanitizer: heap-use-after-free", flush=True)
        os.kill(os.getpid(), signal.SIGSEGV)
    if has("n2_segfaults_once") and os.environ["NODE"] == "n2" and key != "bench-ready" and not has("crashed"):
        Path(data).with_name("crashed").touch()
        os.kill(os.getpid(), signal.SIGSEGV)
    count, _, _ = share(key, (0, "", ""))
    share(key, (count + 1, f"{peer} {time.monotonic_ns()}", value))
    return 200, ""


def post(key: str, version: str) -> tuple[int, str]:
    """Handle a peer's request."""
    try:
        return 200, json.dumps(keep(key, tuple(json.loads(version))))
    except OSError as error:
        if error.errno == errno.ENOSPC and has("segfaults_if_full"):
            os.kill(os.getpid(), signal.SIGSEGV)
        raise


class Request(socketserver.StreamRequestHandler):
    """Just enough of HTTP. With `http.server` and `urllib`, each start and request took three times the CPU time."""

    def handle(self) -> None:
        head = [line.decode().split() for line in itertools.takewhile(bytes.strip, self.rfile)]
        if not head:
            return  # The bench has only tested the port.
        (method, path, _), *headers = head
        length = next((int(header[1]) for header in headers if header[0].lower() == "content-length:"), 0)
        status, text = {"GET": get, "PUT": put, "POST": post}[method](path[1:], self.rfile.read(length).decode())
        self.wfile.write(f"HTTP/1.0 {status} -\r\nContent-Length: {len(text.encode())}\r\n\r\n{text}".encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128

    def handle_error(self, *_: object) -> None:
        print(sys.exception(), flush=True)


if has("dead"):
    sys.exit("cannot replay the log")
Path(data).with_name("segfaults").unlink(missing_ok=True)
for stored in Path(data).iterdir() if has("forgets") else ():
    stored.unlink()
servers = [Server((host, int(port)), Request) for host, port in (peer.split(":"), client.split(":"))]
threading.Thread(target=servers[0].serve_forever).start()
servers[1].serve_forever()
