"""The exceptions of real Python nodes, as pytest reports them."""

from pathlib import Path

import pytest

from tests.live.terminal import final_output, terminal_in

pytestmark = pytest.mark.usefixtures("interceptor")

SERVER = """
import http.server, logging, sys, threading
def bug(): {}["segment-7"]
def reset(): raise ConnectionResetError("peer")
def caught():
    try: 1 / 0
    except Exception: logging.exception("failed")
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        thread = threading.Thread(target=globals()[self.path[1:]], name="worker")
        thread.start()
        thread.join()
        print("served\\n" * 50, flush=True)
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
TESTS = """
import sys, urllib.request, pytest
pytestmark = pytest.mark.cluster(system="store.toml")

@pytest.mark.parametrize("path", ["bug", "reset", "caught"])
def test_it(cluster, path):
    urllib.request.urlopen(f"http://{cluster.client_address('n1')}/{path}", timeout=60)

def test_application(cluster):
    code = "import threading, time; threading.Thread(target=[].pop).start(); time.sleep(600)"
    cluster.spawn("app", [sys.executable, "-c", code]).wait_for_line("^IndexError")
"""


def test_a_dead_thread_fails_its_test_and_other_exceptions_share_one_line(tmp_path: Path, toxiproxy: Path) -> None:
    pytest.importorskip("xdist")
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "store.toml").write_text('command = "{python} server.py {client.port}"')
    (tmp_path / "test_it.py").write_text(TESTS)
    with terminal_in(tmp_path, toxiproxy) as terminal:
        output = final_output(terminal.start("pytest", "-p", "bench.pytest_plugin", "-p", "xdist.plugin", "-n1"))
    assert "1 failed, 3 passed" in output
    assert "CRASH no_node_crashes: n1 logged: Exception in thread worker: KeyError: 'segment-7'" in output
    assert "in bug" in output  # The stack, although many lines have followed it.
    assert (
        "nodes logged exceptions in passing tests: ZeroDivisionError: division by zero (test_it.py::test_it[caught]); "
        "ConnectionResetError: peer (test_it.py::test_it[reset])"
    ) in output.splitlines()
