"""The client of `toys/messenger.py`."""

import select
import socket

from faults.links import Address
from tests.live.clusters import TOYS

MESSENGER = str(TOYS / "messenger.toml")
TIMEOUT_S = 30.0
SILENCE_S = 0.3
"""The wait for something that must not come. A slow machine cannot make it fail."""


class Session(socket.socket):
    """A connection to a node. With a `port`, its words go on to that port of the other node."""

    def __init__(self, address: Address, port: str = "") -> None:
        super().__init__()
        self._port = port
        self.settimeout(TIMEOUT_S)
        self.connect(address)

    def request(self, word: str) -> None:
        self.sendall(f"{word} {self._port}\n".encode())

    def response(self) -> str:
        """Return all words that the receiver has stored, or the name of the error on the way to it."""
        with self.makefile() as stream:
            return stream.readline().strip()

    def call(self, word: str) -> str:
        self.request(word)
        return self.response()

    def is_silent(self) -> bool:
        """Return whether neither a response, a close nor a reset arrives."""
        events = select.poll()
        events.register(self, select.POLLIN)
        return not events.poll(1000 * SILENCE_S)


def call(address: Address, word: str = "", port: str = "") -> str:
    """Send one word over new connections, and return the response. Without a word, this only reads."""
    with Session(address, port) as session:
        return session.call(word)
