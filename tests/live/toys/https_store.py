"""A store of one node: ``https_store.py HOST:PORT [CERTIFICATE [CLIENTS_CA]]``. Without files it speaks plain HTTP."""

import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

values = {"/health": b"up", "/leader": b"n1"}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_PUT(self) -> None:
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(200)

    def do_GET(self) -> None:
        if self.path == "/moved":
            self.respond(307)
        else:
            self.respond(200 if self.path in values else 404, values.get(self.path, b""))

    def respond(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Location", "/leader")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


address, *files = sys.argv[1:]
host, port = address.split(":")
server = ThreadingHTTPServer((host, int(port)), Handler)
if files:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files[0])
    for authority in files[1:]:
        context.load_verify_locations(authority)
        context.verify_mode = ssl.CERT_REQUIRED
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
