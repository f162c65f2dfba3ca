"""A cluster without data. A node lists the peers that respond, and the first of its members is the leader.

Usage: members.py SEEDED_BUG DATA NAME PORT NAME=ADDRESS...

* no_rejoin: a node never contacts a peer again once it has dropped it.
* joins_once: a node gives up a peer that it cannot reach at its first start.
"""

import contextlib
import json
import sys
import threading
import time
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

SEEDED_BUG, DATA, NAME, PORT, *PEERS = sys.argv[1:]
DROP_AFTER_S = 1.5
INTERVAL_S = 0.1
STARTED_S = time.monotonic()
IS_FIRST_START = not Path(DATA, "started").exists()
Path(DATA, "started").touch()
members = {NAME}


def watch(peer: str, address: str) -> None:
    failures = 0
    heard_s = 0.0
    connection = HTTPConnection(address, timeout=DROP_AFTER_S / 3)
    while True:
        failures += 1
        try:
            connection.request("GET", "/")
            connection.getresponse().read()
        except (OSError, HTTPException):
            connection.close()
        else:
            failures = 0
            heard_s = time.monotonic()
            members.add(peer)
        if peer in members and failures >= 3 and time.monotonic() > heard_s + DROP_AFTER_S:
            members.discard(peer)
            if SEEDED_BUG == "no_rejoin":
                return
        if (
            SEEDED_BUG == "joins_once"
            and IS_FIRST_START
            and not heard_s
            and time.monotonic() > STARTED_S + 3 * DROP_AFTER_S
        ):
            return
        time.sleep(INTERVAL_S)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = json.dumps({"members": sorted(members), "leader": min(members)}).encode()
        with contextlib.suppress(OSError):
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


for entry in PEERS:
    threading.Thread(target=watch, args=entry.split("="), daemon=True).start()
server = ThreadingHTTPServer(("127.0.0.1", int(PORT)), Handler)
server.handle_error = lambda *_: None  # type: ignore[method-assign]
server.serve_forever()
