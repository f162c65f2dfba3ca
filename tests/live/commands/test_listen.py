"""`up --listen`, by which the live page is reached from outside a container."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import requests

from bench.backends.live.ports import Ports
from tests.docs import ROOT
from tests.live.terminal import Terminal, terminal_in
from tests.marks import require_program

OUTSIDE = "127.0.0.2"
"""Like a container's own address, this one does not lead to a server on 127.0.0.1."""
OWN_NETWORK = ["unshare", "--map-root-user", "--net"]
IN_A_CONTAINER = f"""
ip link set lo up
"$0" -m bench up 1 --detach --listen 0.0.0.0:8400
trap '"$0" -m bench down' EXIT
curl --fail --silent --noproxy '*' --header 'Host: localhost:8400' http://{OUTSIDE}:8400/
"""


def test_a_chosen_port_keeps_the_token_and_the_host_check(tmp_path: Path, toxiproxy: Path, ports: Ports) -> None:
    port = ports.first_free(20000).port
    with terminal_in(tmp_path, toxiproxy) as terminal:
        terminal.up(f"1 --listen 127.0.0.1:{port}")
        token = json.loads(terminal.control_file().read_text())["token"]

        def poll(host: str, token: str) -> int:
            headers = {"Host": host, "Authorization": f"Bearer {token}"}
            return requests.get(f"http://127.0.0.1:{port}/poll", headers=headers, timeout=30).status_code

        assert poll("localhost:9999", token) == 200
        assert poll("localhost:9999", "guessed") == 401
        assert poll("example.org", token) == 400


def test_all_interfaces_reach_the_page_after_a_warning(tmp_path: Path, toxiproxy: Path) -> None:
    """This has a network of its own, so that no other machine can reach the port."""
    for program in ("unshare", "ip", "curl"):
        require_program(program)
    if subprocess.run([*OWN_NETWORK, "ip", "link", "set", "lo", "up"], capture_output=True, check=False).returncode:
        pytest.skip("this needs user namespaces")
    environment = Terminal(tmp_path, toxiproxy).environment
    argv = [*OWN_NETWORK, "sh", "-ec", IN_A_CONTAINER, sys.executable]
    done = subprocess.run(argv, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert "other machines may reach port 8400" in done.stderr
    assert done.returncode == 0, done.stderr
    assert "<html" in done.stdout


def test_an_unusable_address_is_refused_before_the_cluster_starts(tmp_path: Path, toxiproxy: Path) -> None:
    with terminal_in(tmp_path, toxiproxy) as terminal, socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert "choose another port" in terminal.run("up", "1", "--listen", f"127.0.0.1:{port}").stderr
        assert "use 127.0.0.1, or 0.0.0.0" in terminal.run("up", "1", "--listen", f"example.org:{port}").stderr
    assert list((tmp_path / "runs").iterdir()) == []
