"""Port reservations across processes."""

from __future__ import annotations

import contextlib
import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.backends.live import ports
from bench.backends.live.ports import Ports, listening_program
from faults.errors import UserError
from faults.links import LOCALHOST

BASE = 25000


@pytest.fixture
def bench() -> Iterator[Ports]:
    with contextlib.closing(Ports()) as reserved:
        yield reserved


def test_benches_with_different_temp_folders_get_different_ports(
    bench: Ports, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = bench.first_free(BASE)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with contextlib.closing(Ports()) as other:
        assert other.first_free(held.port).port > held.port


def test_close_releases_ports(bench: Ports) -> None:
    with contextlib.closing(Ports()) as former:
        held = former.first_free(BASE)
    assert bench.first_free(held.port) == held


def test_port_in_use_is_skipped(bench: Ports) -> None:
    with socket.create_server((LOCALHOST, 0)) as program:
        taken = program.getsockname()[1]
        assert bench.first_free(taken).port != taken


def test_no_free_port_error_gives_cause_and_remedy(bench: Ports, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "SPAN", 1)
    held = bench.first_free(BASE)
    with pytest.raises(UserError, match=r"in use; stop other clusters \(python -m bench down\)"):
        bench.first_free(held.port)


def test_listener_names_the_program(bench: Ports, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "CLOSING_S", 0.0)
    held = bench.first_free(BASE)
    assert listening_program(held) is None
    with socket.create_server(held):
        assert f"(pid {os.getpid()})" in str(listening_program(held))


def test_listener_waits_for_a_dying_process(bench: Ports, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "CLOSING_S", 20.0)
    held = bench.first_free(BASE)
    with socket.create_server(held) as dying:
        monkeypatch.setattr("faults.unpatched.time.sleep", lambda _: dying.close())
        assert listening_program(held) is None
