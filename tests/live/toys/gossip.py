"""A key-value store that spreads writes over UDP. With --once, it never repeats one, which is its bug.

Usage: gossip.py CLIENT_ADDRESS PEER_ADDRESS OTHER_PEER_ADDRESS... [--once]
"""

from __future__ import annotations

import socket
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

INTERVAL_S = 0.05

client, own, *peers = ((word.partition(":")[0], int(word.partition(":")[2])) for word in sys.argv[1:] if ":" in word)
values: dict[str, bytes] = {}
udp = socket.socket(type=socket.SOCK_DGRAM)


def spread(key: str) -> None:
    for peer in peers:
        udp.sendto(b"%s %s" % (key.encode(), values[key]), peer)


def receive() -> None:
    while True:
        key, _, value = udp.recv(4096).partition(b" ")
        values.setdefault(key.decode(), value)


class Client(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path in values else 404)
        self.end_headers()
        self.wfile.write(values.get(self.path, b""))

    def do_PUT(self) -> None:
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        spread(self.path)
        self.do_GET()


udp.bind(own)
threading.Thread(target=receive, daemon=True).start()
threading.Thread(target=ThreadingHTTPServer(client, Client).serve_forever, daemon=True).start()
while True:
    time.sleep(INTERVAL_S)
    for known in () if "--once" in sys.argv else list(values):
        spread(known)
