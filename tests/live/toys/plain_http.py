"""HTTP with one request per connection. Importing `http.server` would take almost half of a toy's start."""

import socket
import socketserver
from collections.abc import Callable


def serve(address: tuple[str, int], respond: Callable[[str, str, str], tuple[int, str]]) -> None:
    """Serve for ever. `respond` gets the method, path and body of each whole request, and returns a status and body."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            request_line = self.rfile.readline().decode()
            length = 0
            while (header := self.rfile.readline()).strip():
                if header.lower().startswith(b"content-length:"):
                    length = int(header.partition(b":")[2])
            body = self.rfile.read(length)
            if header and len(body) == length:
                method, path, _ = request_line.split()
                status, text = respond(method, path, body.decode())
                self.wfile.write(encode(f"HTTP/1.0 {status} Status", text))

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True
        daemon_threads = True
        request_queue_size = 64

    Server(address, Handler).serve_forever()


def send(peer: str, method: str, path: str, body: str = "", timeout_s: float | None = None) -> str:
    """Return the body of the response from ``HOST:PORT``, which is empty if that peer is down."""
    host, _, port = peer.partition(":")
    try:
        with socket.socket() as connection, connection.makefile("rb") as response:
            connection.settimeout(timeout_s)
            connection.connect((host, int(port)))
            connection.sendall(encode(f"{method} {path} HTTP/1.0", body))
            return response.read().decode().partition("\r\n\r\n")[2]
    except OSError:
        return ""


def encode(first_line: str, body: str) -> bytes:
    return f"{first_line}\r\nContent-Length: {len(body.encode())}\r\n\r\n{body}".encode()
