"""Ports are held against every other process of the machine."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.live import ports
from bench.live.ports import Ports, listener
from faults.errors import UserError

BASE = 25000


@pytest.fixture(params=["linux", "darwin"])
def system(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each way of claiming a port."""
    if request.param == "linux" and sys.platform != "linux":
        pytest.skip("only Linux has abstract sockets")
    monkeypatch.setattr(sys, "platform", request.param)


@pytest.fixture
def bench() -> Iterator[Ports]:
    with contextlib.closing(Ports()) as found:
        yield found


@pytest.mark.usefixtures("system")
def test_two_benches_with_temporary_folders_of_their_own_hold_different_ports(
    bench: Ports, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = bench.first_free(BASE)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with contextlib.closing(Ports()) as other:
        assert other.first_free(held.port).port > held.port


@pytest.mark.usefixtures("system")
def test_a_port_is_free_again_once_its_bench_has_closed_it(bench: Ports) -> None:
    with contextlib.closing(Ports()) as former:
        held = former.first_free(BASE)
    assert bench.first_free(held.port) == held


def test_a_port_on_which_another_program_listens_is_passed_over(bench: Ports) -> None:
    with socket.create_server((ports.HOST, 0)) as program:
        taken = program.getsockname()[1]
        assert bench.first_free(taken).port != taken


def test_where_no_port_is_free_the_error_says_why_and_what_to_do(bench: Ports, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "SPAN", 1)
    held = bench.first_free(BASE)
    with pytest.raises(UserError, match=r"in use; stop what holds them \(python -m bench down\)"):
        bench.first_free(held.port)


def test_the_program_that_listens_on_a_port_is_named(bench: Ports, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "CLOSING_S", 0.0)
    held = bench.first_free(BASE)
    assert listener(held) is None
    with socket.create_server(held):
        assert f"(pid {os.getpid()})" in str(listener(held))


def test_a_killed_process_that_is_still_closing_its_port_has_not_taken_it(
    bench: Ports, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = bench.first_free(BASE)
    with socket.create_server(held) as dying:
        monkeypatch.setattr("time.sleep", lambda _: dying.close())
        assert listener(held) is None
