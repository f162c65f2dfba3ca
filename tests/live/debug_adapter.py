"""A client of the Debug Adapter Protocol, which drives debugpy as an editor does."""

import itertools
import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

TIMEOUT_S = 60


class Editor:
    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._stream = connection.makefile("rb")
        self._numbers = itertools.count(1)
        self.unread: list[dict[str, Any]] = []
        """The messages that no call has waited for."""

    def send(self, command: str, **arguments: object) -> int:
        number = next(self._numbers)
        body = json.dumps({"seq": number, "type": "request", "command": command, "arguments": arguments}).encode()
        self._connection.sendall(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))
        return number

    def request(self, command: str, **arguments: object) -> Any:
        response = self._receive("request_seq", self.send(command, **arguments))
        assert response["success"], response
        return response.get("body")

    def wait_for(self, event: str) -> Any:
        return self._receive("event", event).get("body")

    def evaluate(self, thread: int, expression: str) -> str:
        frame = self.request("stackTrace", threadId=thread)["stackFrames"][0]
        return str(self.request("evaluate", expression=expression, frameId=frame["id"], context="repl")["result"])

    def _receive(self, key: str, value: object) -> dict[str, Any]:
        while not (found := [message for message in self.unread if message.get(key) == value]):
            _, length = self._stream.readline().split()
            self._stream.readline()
            self.unread.append(json.loads(self._stream.read(int(length))))
        self.unread.remove(found[0])
        return found[0]

    def close(self) -> None:
        self._stream.close()
        self._connection.close()


@contextmanager
def attached(connection: socket.socket) -> Iterator[Editor]:
    """Attach to the debugpy adapter at the other end of the connection, and let its program run."""
    connection.settimeout(TIMEOUT_S)
    editor = Editor(connection)
    try:
        editor.request("initialize", adapterID="debugpy")
        editor.send("attach", justMyCode=True)
        editor.wait_for("initialized")
        editor.request("configurationDone")
        yield editor
    finally:
        editor.close()
