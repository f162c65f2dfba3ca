"""Tests for locks whose `with` statement a signal interrupts."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager

import pytest

from faults import locks
from faults.processes.signals import handled

INTERRUPTS = 300
"""With the locks of `threading`, about one in twenty leaves the lock held on Python 3.14."""


@pytest.mark.parametrize("new_lock", [locks.Lock, locks.RLock], ids=["Lock", "RLock"])
def test_an_interrupt_never_leaves_the_lock_held(new_lock: Callable[[], threading.Lock]) -> None:
    def use_for_ever(lock: AbstractContextManager[bool]) -> None:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.001)
        while True:
            with lock:
                pass

    with handled([signal.SIGVTALRM], signal.default_int_handler), ThreadPoolExecutor(1) as other_thread:
        for _ in range(INTERRUPTS):
            lock = new_lock()
            with pytest.raises(KeyboardInterrupt):
                use_for_ever(lock)
            assert other_thread.submit(lock.acquire, blocking=False).result()


@pytest.mark.parametrize("new_lock", [locks.Lock, locks.RLock], ids=["Lock", "RLock"])
def test_an_interrupt_ends_a_wait_and_leaves_the_lock_to_its_holder(new_lock: Callable[[], threading.Lock]) -> None:
    lock = new_lock()
    interrupt = threading.Timer(0.05, signal.pthread_kill, (threading.get_ident(), signal.SIGVTALRM))

    def wait_for_lock() -> None:
        interrupt.start()
        with lock:
            pytest.fail("two threads hold the lock")

    with handled([signal.SIGVTALRM], signal.default_int_handler), ThreadPoolExecutor(1) as holder:
        holder.submit(lock.acquire).result()
        with pytest.raises(KeyboardInterrupt):
            wait_for_lock()
        assert not lock.acquire(blocking=False)
        holder.submit(lock.release).result()
