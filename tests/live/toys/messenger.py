"""One of two nodes that pass words to each other on request, so that a test controls every byte on their links.

Usage: messenger.py TTL NODE DATA NODE:CLIENT_PORT:BULK_PORT:CONTROL_PORT:GOSSIP_PORT...

The line ``WORD`` stores that word, and its response lists all words of this node. ``WORD PORT`` passes the word to the
other node's port of that name, without a timeout. Each client's connection has its own connections to the other node.
The port `connected` is the UDP port, through a connected socket. The word `clear` removes all words.
"""

import socket
import socketserver
import sys
import threading
from pathlib import Path

HOST = "127.0.0.1"
TCP_PORTS = ("client", "bulk", "control")
UDP_PORT = "gossip"


class Lines(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.onward: dict[str, socket.socket] = {}
        for line in self.rfile:
            word, _, port = line.decode().strip().partition(" ")
            try:
                response = self.forward(word, port) if port else store(word)
            except OSError as error:
                response = type(error).__name__
            self.wfile.write(f"{response}\n".encode())

    def forward(self, word: str, port: str) -> str:
        if port == UDP_PORT:
            gossip.socket.sendto(word.encode(), other[port])
            return "sent"
        if port == "connected":
            with socket.socket(type=socket.SOCK_DGRAM) as connected:
                connected.connect(other[UDP_PORT])
                connected.send(word.encode())
            return "sent"
        if port not in self.onward:
            self.onward[port] = socket.create_connection(other[port])
            self.onward[port].setsockopt(socket.IPPROTO_IP, socket.IP_TTL, int(ttl))
        self.onward[port].sendall(f"{word}\n".encode())
        return self.onward[port].makefile().readline().strip()


class Datagram(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        store(self.request[0].decode())


def store(word: str) -> str:
    if word == "clear":
        words.clear()
    elif word:
        words.append(word)
    return " ".join(words)


ttl, node, data, *members = sys.argv[1:]
Path(data, "name").write_text(node)  # A power loss that finds no file counts as missed.
words: list[str] = []
addresses = {}
for member in members:
    name, *numbers = member.split(":")
    addresses[name] = {port: (HOST, int(number)) for port, number in zip((*TCP_PORTS, UDP_PORT), numbers, strict=True)}
own = addresses.pop(node)
(other,) = addresses.values()
gossip = socketserver.UDPServer(own[UDP_PORT], Datagram)
socketserver.ThreadingTCPServer.allow_reuse_address = True
for tcp_port in reversed(TCP_PORTS):  # An open client port means that the node has started.
    server = socketserver.ThreadingTCPServer(own[tcp_port], Lines)
    threading.Thread(target=server.serve_forever).start()
gossip.serve_forever()
