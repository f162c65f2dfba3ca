"""What is taken from other people's code, held against what is installed."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from toxiproxy.api import APIConsumer

from faults.lifeline import let_forkserver_end
from faults.links import Address
from faults.private_api import replace
from faults.toxiproxy import ToxiproxyError, ToxiproxyServer


def test_the_forkserver_still_has_the_pipe_that_keeps_it_alive() -> None:
    """In a process without a forkserver there is none to let go of; what it is called is looked up all the same. The
    forkserver of this process may be needed by other tests."""
    code = "from faults.lifeline import let_forkserver_end; let_forkserver_end()"
    subprocess.run([sys.executable, "-c", code], cwd=Path(__file__).parents[3], check=True)


def test_a_forkserver_without_it_is_told_with_the_version(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("faults.lifeline.forkserver", SimpleNamespace())
    with pytest.raises(ImportError, match=r"written for the forkserver of Python 3\.11 to 3\.13; install that"):
        let_forkserver_end()


def test_a_name_that_nobody_looks_up_any_more_is_not_replaced() -> None:
    module = SimpleNamespace(other=1)
    with pytest.raises(ImportError, match=r"no attribute 'requests': this was written for library 1\.0"):
        replace(module, "requests", 2, version="library 1.0")
    assert module == SimpleNamespace(other=1)


def test_the_library_asks_the_server_it_is_told_with_our_time_limit(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """By what is in the place of its `requests`."""
    asked = []

    def refuse(address: Address, timeout_s: float) -> None:
        asked.append((address, timeout_s))
        raise ConnectionRefusedError("nobody there")

    monkeypatch.setattr("faults.batched_http.socket.create_connection", refuse)
    server = ToxiproxyServer(tmp_path / "server", Address("127.0.0.7", 7), [], tmp_path / "log")
    for call in (server.proxies, server.reset, lambda: server.call(lambda: APIConsumer.delete("/proxies/x"))):
        with pytest.raises(ToxiproxyError, match=r"127\.0\.0\.7:7 does not answer"):
            call()
    assert asked == 3 * [(("127.0.0.7", 7), 2.5)]
