"""Kill a NATS leader while a follower has its Raft snapshot, but not yet the messages, and then try to write.

Usage: python reproduce.py NATS_SERVER DELAY (needs nats-py). The leader is killed DELAY seconds after
its first write: 0 shows the outage, and 10 is the control.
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
DELAY_S = int(sys.argv[2])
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
    deadline = time.monotonic() + 45
    while time.monotonic() < deadline:
        with contextlib.suppress(nats.errors.Error):
            return await request(*arguments, **options)
        await asyncio.sleep(0.1)
    raise TimeoutError(request.__name__)


async def write(name, count=1):
    async with await connect(name) as client:
        for _ in range(count):
            await retry(client.jetstream(timeout=1).publish, "log", b"message")


async def main():
    start(*PORTS)
    async with await connect("a") as client:
        await retry(client.jetstream(timeout=1).add_stream, name="LOG", subjects=["log"], num_replicas=3)
    await write("a", 10)
    kill("c")
    await write("a", 100)
    for name in "ba":
        running[name].terminate()  # A graceful stop compacts the Raft log.
        running.pop(name).wait()
    start("a", "c")
    await write("a")
    await asyncio.sleep(DELAY_S)
    kill("a")
    start("b")
    try:
        await write("b")
        print("b and c acknowledged a write")
    except TimeoutError:
        for line in Path(folder, "c.log").read_text().splitlines():
            if "catchup aborted" in line or ("S-R3F" in line and "voteResponse" in line):
                print(line)
        print("b and c acknowledged no write in 45 s")
        start("a")
        await write("b")
        print("a write succeeded once a was back")


with tempfile.TemporaryDirectory() as folder:
    try:
        asyncio.run(main())
    finally:
        kill(*running)
