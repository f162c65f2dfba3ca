"""The portable host can stand in for that of Linux, and run beside it."""

import re
import socket

import pytest

from faults.host import linux, portable
from faults.links import LOCALHOST, Address
from tests.docs import ROOT


def test_the_portable_host_has_every_name_that_the_bench_uses() -> None:
    sources = (file.read_text() for package in ("bench", "faults") for file in (ROOT / package).rglob("*.py"))
    users = (source for source in sources if "from faults.host import host" in source)
    used = {name for source in users for name in re.findall(r"(?<![.\w])host\.(\w+)", source)}
    assert "reserve" in used
    assert used.intersection(vars(linux)) <= vars(portable).keys()


def test_a_port_that_one_host_has_reserved_is_taken_for_the_other() -> None:
    with socket.socket() as unused:
        unused.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        unused.bind((LOCALHOST, 0))
        address = Address(*unused.getsockname())
        with linux.reserve(address), pytest.raises(OSError, match="in use"), portable.reserve(address):
            pass
