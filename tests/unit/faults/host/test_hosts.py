"""The portable host can stand in for that of Linux, and run beside it."""

import socket

import pytest

from faults.host import linux, portable
from faults.links import LOCALHOST, Address


def test_both_hosts_have_the_same_names() -> None:
    assert linux.__all__ == portable.__all__


def test_a_port_that_one_host_has_reserved_is_taken_for_the_other() -> None:
    with socket.socket() as unused:
        unused.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        unused.bind((LOCALHOST, 0))
        address = Address(*unused.getsockname())
        with linux.reserve(address), pytest.raises(OSError, match="in use"), portable.reserve(address):
            pass
