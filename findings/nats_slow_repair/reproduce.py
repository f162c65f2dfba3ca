"""Time the first write of a NATS majority in which one server has TAIL uncommitted entries.

Usage: python reproduce.py NATS_SERVER TAIL (needs nats-py). A TAIL of 0 is the control.
"""

import asyncio
import contextlib
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import nats

BINARY = sys.argv[1]
TAIL = int(sys.argv[2])
PORTS = {"a": 24221, "b": 24222, "c": 24223}
ROUTES = {name: f"nats://127.0.0.1:{port + 10}" for name, port in PORTS.items()}
running = {}


def start(*names):
    for name in names:
        command = [BINARY, "-js", "-D", "-n", name, "-sd", f"{folder}/{name}", "-l", f"{folder}/{name}.log"]
        command += ["-a", "127.0.0.1", "-p", str(PORTS[name]), "--cluster_name", "test", "--cluster", ROUTES[name]]
        running[name] = subprocess.Popen([*command, "--routes", ",".join(ROUTES.values())])


def kill(*names):
    for name in names:
        running[name].kill()
        running.pop(name).wait()


async def connect(name):
    await asyncio.sleep(1)
    return await nats.connect(f"127.0.0.1:{PORTS[name]}")


async def retry(request, *arguments, **options):
    deadline = time.monotonic() + 60 + 3 * TAIL
    while time.monotonic() < deadline:
        with contextlib.suppress(nats.errors.Error):
            return await request(*arguments, **options)
        await asyncio.sleep(0.1)
    raise TimeoutError(request.__name__)


async def write(name, count):
    """Publish messages, each until it is acknowledged, and return the stream's leader."""
    async with await connect(name) as client:
        stream = client.jetstream(timeout=1)
        for _ in range(count):
            await retry(stream.publish, "log", b"committed")
        return (await retry(stream.stream_info, "LOG")).cluster.leader


async def main():
    start(*PORTS)
    async with await connect("a") as client:
        await retry(client.jetstream(timeout=1).add_stream, name="LOG", subjects=["log"], num_replicas=3)
    old_leader = await write("a", 10)
    others = sorted(PORTS.keys() - {old_leader})
    async with await connect(old_leader) as client:
        kill(*others)
        for _ in range(TAIL):
            await client.publish("log", b"uncommitted")
            await asyncio.sleep(0.02)  # Makes each message a Raft entry of its own.
    kill(old_leader)
    start(*others)
    kill(await write(others[0], TAIL + 20))  # Their logs must outgrow that of the old leader.
    start(old_leader)
    began = time.monotonic()
    async with await connect(old_leader) as client:
        await retry(client.jetstream(timeout=1).publish, "log", b"probe")
    for line in Path(folder, f"{old_leader}.log").read_text().splitlines():
        if "S-R3F" in line and "Truncating" in line:
            print(line)
    print(f"{TAIL} uncommitted entries: first write after {time.monotonic() - began:.0f} s")


with tempfile.TemporaryDirectory() as folder:
    try:
        asyncio.run(main())
    finally:
        kill(*running)
