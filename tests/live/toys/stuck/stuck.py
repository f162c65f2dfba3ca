"""A program with three threads that wait for a lock."""

import threading

lock = threading.Lock()


def wait_for_lock() -> None:
    lock.acquire()


lock.acquire()
for _ in range(3):
    threading.Thread(target=wait_for_lock).start()
print("ready", flush=True)
threading.Event().wait()
