"""Tests that the installed libraries have the private APIs that the bench uses."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from faults.links import Address
from faults.network.toxiproxy import APIConsumer, ToxiproxyError, ToxiproxyServer
from faults.processes.lifeline import release_forkserver
from faults.processes.private_api import replace


def test_forkserver_has_alive_pipe_attribute() -> None:
    """Use a subprocess, because other tests may need this process's forkserver."""
    code = "from faults.processes.lifeline import release_forkserver; release_forkserver()"
    subprocess.run([sys.executable, "-c", code], cwd=Path(__file__).parents[4], check=True)


def test_missing_forkserver_attribute_names_supported_version(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("faults.processes.lifeline.forkserver", SimpleNamespace())
    with pytest.raises(ImportError, match=r"written for the forkserver of Python 3\.11 to 3\.14; install that"):
        release_forkserver()


def test_missing_attribute_is_not_replaced() -> None:
    module = SimpleNamespace(other=1)
    with pytest.raises(ImportError, match=r"no attribute 'requests': this was written for library 1\.0"):
        replace(module, "requests", 2, version="library 1.0")
    assert module == SimpleNamespace(other=1)


def test_toxiproxy_client_uses_our_address_and_timeout(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    attempts = []

    def refuse(address: Address, timeout_s: float) -> None:
        attempts.append((address, timeout_s))
        raise ConnectionRefusedError("nobody there")

    monkeypatch.setattr("faults.network.batched_http.socket.create_connection", refuse)
    server = ToxiproxyServer(tmp_path / "server", Address("127.0.0.7", 7), [], tmp_path / "log")
    for call in (server.proxies, server.reset, lambda: server.call(lambda: APIConsumer.delete("/proxies/x"))):
        with pytest.raises(ToxiproxyError, match=r"127\.0\.0\.7:7 does not respond"):
            call()
    assert attempts == 3 * [(("127.0.0.7", 7), 2.5)]
