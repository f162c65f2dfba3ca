"""The `mydb` of the README: the tutorial's store, with the command line and the requests of the README's mydb.toml."""

import argparse
import threading
from importlib import import_module
from pathlib import Path
from typing import Any

quorumdb: Any = import_module("quorumdb")
read_json = quorumdb.Handler.read_body


def read_body(request: Any) -> Any:
    if request.command != "PUT":
        return read_json(request)
    return {"value": request.rfile.read(int(request.headers["Content-Length"])).decode()}


parser = argparse.ArgumentParser()
for option in ("--id", "--listen", "--http", "--peers", "--data"):
    parser.add_argument(option, required=True)
options = parser.parse_args()

quorumdb.Handler.read_body = read_body
quorumdb.peers = options.peers.split(",")
quorumdb.replica = quorumdb.Replica(Path(options.data))
for address in (options.listen, options.http):
    host, port = address.split(":")
    threading.Thread(target=quorumdb.Server((host, int(port)), quorumdb.Handler).serve_forever, daemon=True).start()
threading.Event().wait()
