"""A key-value store that spreads writes over UDP. With --once, it never repeats one, which is its bug.

Usage: gossip.py CLIENT_ADDRESS PEER_ADDRESS OTHER_PEER_ADDRESS... [--once]
"""

from __future__ import annotations

import socket
import sys
import threading
import time

import plain_http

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


def respond(method: str, key: str, value: str) -> tuple[int, str]:
    if method == "PUT":
        values[key] = value.encode()
        spread(key)
    return 200 if key in values else 404, values.get(key, b"").decode()


udp.bind(own)
threading.Thread(target=receive, daemon=True).start()
threading.Thread(target=plain_http.serve, args=(client, respond), daemon=True).start()
while True:
    time.sleep(INTERVAL_S)
    for known in () if "--once" in sys.argv else list(values):
        spread(known)
