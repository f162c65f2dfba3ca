"""A program with three threads that wait for a lock, and two tasks that wait for an event."""

import asyncio
import threading

lock = threading.Lock()


def wait_for_lock() -> None:
    lock.acquire()


async def wait_for_event() -> None:
    await asyncio.Event().wait()


async def main() -> None:
    lock.acquire()
    for _ in range(3):
        threading.Thread(target=wait_for_lock).start()
    print("ready", flush=True)
    await asyncio.gather(wait_for_event(), wait_for_event())


asyncio.run(main())
