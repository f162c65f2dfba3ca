"""Cut off an OVSDB leader, overwrite a value on its successor, and read on the old leader, 16 times.

Usage: unshare --map-root-user --net python reproduce.py (needs ovsdb-server, ovsdb-tool, ip and nsenter).
Each server has its own network namespace on a bridge. Clients use Unix sockets, which the cut does not affect.
"""

import json
import random
import socket
import subprocess
import tempfile
import time
from pathlib import Path

TRIES = 16
ADDRESSES = {"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3"}
SCHEMA = {"name": "test", "tables": {"register": {"columns": {"x": {"type": "integer"}}}}}
processes = []


def run(command):
    subprocess.run(command.split(), check=True)


def wait_until(condition):
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        if result := condition():
            return result
        time.sleep(0.005)
    raise TimeoutError


def start(name):
    # The namespace needs its address before the server starts, so an idle process holds it.
    holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
    processes.append(holder)
    wait_until(lambda: Path(f"/proc/{holder.pid}/comm").read_text() == "sleep\n")
    inside = f"nsenter --net --target {holder.pid}"
    run(f"ip link add {name} up master switch type veth peer name eth0 netns {holder.pid}")
    run(f"{inside} ip address add {ADDRESSES[name]}/24 dev eth0")
    run(f"{inside} ip link set eth0 up")

    path = f"{folder}/{name}"
    if name == "n1":
        run(f"ovsdb-tool create-cluster {path}.db {folder}/schema tcp:{ADDRESSES[name]}:6644")
    else:
        run(f"ovsdb-tool join-cluster {path}.db test tcp:{ADDRESSES[name]}:6644 tcp:{ADDRESSES['n1']}:6644")
    command = f"{inside} ovsdb-server -voff --unixctl={path}.ctl --remote=punix:{path}.sock {path}.db"
    processes.append(subprocess.Popen(command.split()))
    wait_until(Path(f"{path}.sock").exists)
    wait_until(lambda: status(name)["connected"])


def transact(name, database, operation):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(10)
        connection.connect(f"{folder}/{name}.sock")
        connection.sendall(json.dumps({"id": 0, "method": "transact", "params": [database, operation]}).encode())
        response = json.loads(connection.recv(65536))
    if response["error"] or any("error" in result for result in response["result"]):
        raise RuntimeError(response)
    return response["result"][0]


def status(name):
    select = {"op": "select", "table": "Database", "where": [["name", "==", "test"]]}
    rows = transact(name, "_Server", {**select, "columns": ["leader", "connected"]})["rows"]
    return rows[0] if rows else {"leader": False, "connected": False}  # A starting server has no row yet.


def leads(name):
    return status(name) == {"leader": True, "connected": True}


def wait_for_leader(names):
    return wait_until(lambda: next(filter(leads, names), None))


def read(name):
    return transact(name, "test", {"op": "select", "table": "register", "where": []})["rows"][0]["x"]


def write(name, value):
    transact(name, "test", {"op": "update", "table": "register", "where": [], "row": {"x": value}})


def try_stale_read(value):
    """Return whether the old leader missed the write of `value` while it reported that it leads."""
    # The pause lets the cluster settle, and varies the time from the leader's last quorum check to the cut.
    time.sleep(random.uniform(2, 4))
    old = wait_for_leader(ADDRESSES)
    run(f"ip link set {old} nomaster")
    new = wait_for_leader([name for name in ADDRESSES if name != old])
    write(new, value)
    acknowledged = time.monotonic()

    led_before = leads(old)
    returned = read(old)
    stale = led_before and leads(old) and returned != value
    if stale:
        wait_until(lambda: not leads(old))
        window_s = time.monotonic() - acknowledged
        print(f"{new} has acknowledged x = {value}; then {old} returns x = {returned}, and leads for {window_s:.2f} s")
    else:
        print(f"{new} has acknowledged x = {value}; {old} has stepped down")

    run(f"ip link set {old} master switch")
    wait_until(lambda: all(status(name)["connected"] and read(name) == value for name in ADDRESSES))
    return stale


def main():
    if [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en", "wl"))]:
        raise SystemExit("cannot start: this network namespace is in use; run under unshare --map-root-user --net")
    Path(folder, "schema").write_text(json.dumps(SCHEMA))
    run("ip link add switch up type bridge")
    for name in ADDRESSES:
        start(name)
    transact(wait_for_leader(ADDRESSES), "test", {"op": "insert", "table": "register", "row": {"x": 0}})
    stale_reads = sum(try_stale_read(value) for value in range(1, TRIES + 1))
    print(f"{stale_reads} stale reads in {TRIES} tries")


with tempfile.TemporaryDirectory() as folder:
    try:
        main()
    finally:
        for process in processes:
            process.kill()
            process.wait()
