"""A dictionary that PySyncObj replicates, served over HTTP."""

import json
import sys

import waitress
from flask import Flask, request

try:
    from pysyncobj import SyncObj, SyncObjConf, SyncObjException, batteries
except ImportError as error:
    sys.exit(f"{error}; run: pip install pysyncobj")

port, data, compact, address, *rest = sys.argv[1:]
peers = [word for word in rest if "=" not in word]
conf = SyncObjConf(journalFile=f"{data}/journal", fullDumpFile=f"{data}/dump", logCompactionMinEntries=int(compact))
conf.dynamicMembershipChange = True
for name, value in (word.split("=") for word in rest if "=" in word):  # Such as: --node-arguments raftMaxTimeout=2
    getattr(conf, name)  # Raises for a name that the library would ignore.
    setattr(conf, name, json.loads(value))
store = batteries.ReplDict()
raft = SyncObj(address, peers, conf, consumers=[store])
app = Flask(__name__)
app.register_error_handler(SyncObjException, lambda error: (str(error.errorCode), 500))


@app.put("/kv/<path:key>")
def put(key: str) -> str:
    store.set(key, request.get_data(as_text=True), sync=True, timeout=10)
    return ""


@app.get("/kv/<path:key>")
def get(key: str) -> dict[str, object]:
    """Read through the log, unless the client accepts a stale value."""
    if "stale" in request.args:
        return {"value": store.get(key)}
    return {"value": store.setdefault(key, None, sync=True, timeout=10)}


@app.get("/status")
def status() -> dict[str, object]:
    return {"leader": str(raft.getStatus()["leader"]), "members": [address, *map(str, raft.otherNodes)]}


waitress.serve(app, host="127.0.0.1", port=port, threads=128, connection_limit=500, asyncore_use_poll=True)
