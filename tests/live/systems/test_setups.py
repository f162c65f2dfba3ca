"""System configs with HTTPS, `prepare` and `after`, and the messages for setups that cannot start."""

from __future__ import annotations

import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.backends.live.backend import LiveCluster
from bench.core.errors import DidNotStartError, WaitTimeoutError
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.install.download import find_server
from tests.live.clusters import TOYS, time_out_when, unopened
from tests.marks import require_program
from tests.plans import plan

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

STORE = f"{{python}} -S {TOYS / 'https_store.py'}"
TABLES = """
put = { path = "/kv/{key}", body = "{value}" }
get = { path = "/kv/{key}" }
leader = { path = "/moved" }
"""
SERVER = 'ca = "server.pem"'
CLIENT = 'cert = "client.pem"'


@contextmanager
def started(folder: Path, config: str, nodes: int = 1) -> Iterator[LiveCluster]:
    (folder / "system.toml").write_text(config)
    with unopened(plan(nodes, system=str(folder)), folder / "runs", find_server(print)) as cluster, cluster:
        yield cluster


def why_no_start(folder: Path, config: str, error: type[UserError] = DidNotStartError) -> str:
    with pytest.raises(error) as raised, started(folder, config):
        pass
    assert "timeout_scale" not in str(raised.value)
    return str(raised.value)


@pytest.fixture
def quick_diagnosis(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("INTERVAL_S", "CONCLUSIVE_S", "INCONCLUSIVE_S"):
        monkeypatch.setattr(f"bench.systems.config.diagnosis.{name}", 0.3)


@pytest.fixture
def certificates(tmp_path: Path) -> None:
    """Write two self-signed certificates with their keys. Only that of the server names 127.0.0.1."""
    require_program("openssl")
    for name, address in (("server", "127.0.0.1"), ("client", "10.0.0.1")):
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -out -"
        names = ["-subj", f"/CN={name}", "-addext", f"subjectAltName=IP:{address}"]
        made = subprocess.run([*command.split(), *names], capture_output=True, check=True)
        (tmp_path / f"{name}.pem").write_bytes(made.stdout)


# HTTPS


@pytest.mark.usefixtures("certificates")
@pytest.mark.parametrize(
    ("files", "tls", "curl_option"),
    [
        ("server.pem", "", "--insecure"),
        ("server.pem client.pem", f"{SERVER}, {CLIENT}", "--cacert"),
        ("client.pem", 'ca = "client.pem"', "--insecure"),
    ],
)
def test_requests_actions_and_examples_use_https(tmp_path: Path, files: str, tls: str, curl_option: str) -> None:
    config = f'command = "{STORE} {{client}} {files}"\nready = "https://{{client}}/health"\ntls = {{ {tls} }}'
    with started(tmp_path, config + TABLES) as cluster:
        assert cluster.wait_for_leader() == "n1"
        assert cluster.client("n1").put("greeting", "hi").ok
        _, read = cluster.backend.system.examples(cluster.backend.processes.plans["n1"])
        assert curl_option in read
        if shutil.which("curl"):
            assert subprocess.check_output(shlex.split(read), timeout=20) == b"hi"


@pytest.mark.usefixtures("certificates", "quick_diagnosis")
@pytest.mark.parametrize(
    ("files", "tls", "message"),
    [
        ("server.pem", "", "speaks TLS, but the bench sends plain HTTP"),
        ("server.pem client.pem", "", "speaks TLS, but the bench sends plain HTTP"),
        ("", "tls = {}", "speaks plain HTTP, but the bench sends TLS"),
        ("client.pem", f"tls.{SERVER}", "has a certificate that the bench does not trust"),
        ("server.pem client.pem", "tls = {}", "without a client certificate"),
        ("server.pem server.pem", f"tls.{CLIENT}", "set tls.cert to a client certificate that the node trusts"),
        ("server.pem", 'tls.ca = "{shared}/ca.crt"', "shared/ca.crt, which is not there"),
    ],
)
def test_a_failed_handshake_ends_the_start(tmp_path: Path, files: str, tls: str, message: str) -> None:
    assert message in why_no_start(tmp_path, f'command = "{STORE} {{client}} {files}"\n{tls}{TABLES}')


@pytest.mark.usefixtures("quick_diagnosis")
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("x509: certificate is valid for 127.1.2.3, not 127.0.0.1", "lacks 127.0.0.1, the source address"),
        ("from 127.0.0.1:4000: x509: certificate signed by unknown authority", "the TLS handshakes of n1 fail"),
    ],
)
def test_peers_that_reject_each_other_end_the_start(tmp_path: Path, line: str, message: str) -> None:
    config = f'''command = "sh -c 'while sleep 0.1; do echo {line}; echo tls: bad certificate: {line}; done'"'''
    assert message in why_no_start(tmp_path, config + TABLES)


def test_a_timeout_names_a_single_failed_handshake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    time_out_when(lambda: any("log: tls:" in log.read_text() for log in tmp_path.rglob("cluster.log")), monkeypatch)
    config = '''command = "sh -c 'echo tls: bad certificate; exec sleep 60'"'''
    assert "the TLS handshakes of n1 fail" in why_no_start(tmp_path, config + TABLES, WaitTimeoutError)


# Addresses


@pytest.mark.usefixtures("quick_diagnosis")
@pytest.mark.parametrize(
    ("address", "rest", "listener"),
    [
        ("127.0.0.2:{client.port}", "", "127.0.0.2:"),
        ("{client.host}:0", TABLES, "127.0.0.1:"),
        ("{peer}", TABLES, "127.0.0.1:"),
    ],
)
def test_a_node_that_listens_elsewhere_ends_the_start(tmp_path: Path, address: str, rest: str, listener: str) -> None:
    message = why_no_start(tmp_path, f'command = "{STORE} {address}"\n{rest}')
    assert f"system.toml:1: n1 listens at {listener}" in message
    assert "and not at {client}" in message


# Preparation and order


def test_prepare_runs_before_the_first_start_and_after_a_wipe(tmp_path: Path) -> None:
    config = f"""
        files.id = "{{node}}"
        prepare = ["cp {{folder}}/id {{data}}/id", "sh -c 'cat {{data}}/id >> {{shared}}/prepared'"]
        command = "sh -c 'test -s {{data}}/id && exec {STORE} {{client}}'"
    """
    with started(tmp_path, config, nodes=2) as cluster:
        prepared = cluster.backend.processes.plans["n1"].shared / "prepared"
        cluster.restart("n1")
        assert prepared.read_text() == "n1n2"
        cluster.restart("n2", wipe=True)
        assert prepared.read_text() == "n1n2n2"
        cluster.power_loss(["n2"])
        cluster.start(["n2"])


def test_a_port_whose_name_begins_with_client_is_not_the_client_port(tmp_path: Path) -> None:
    config = f"""
        ports = {{ client = "clients", client_gossip = "peers" }}
        command = "{STORE} {{client_gossip}}"
    """
    with started(tmp_path, config) as cluster:
        assert cluster.status("n1") is not None


def test_a_failed_prepare_gives_its_line_and_output(tmp_path: Path) -> None:
    config = """command = "sleep 60"\nprepare = "sh -c 'echo no licence; exit 3'" """
    message = why_no_start(tmp_path, config, UserError)
    assert message.endswith("system.toml:2: `prepare` failed on n1: sh exited with status 3: no licence")


ORDERED = f"""
[roles.store]
count = 1
command = "sh -c 'sleep 1; exec {STORE} {{client}}'"

[roles.app]
count = 1
after = "store"
ready = "connected"
prepare = "{{python}} -S connect.py {{client.port:n1}}"
command = "sh -c '{{python}} -S connect.py {{client.port:n1}} && echo connected && exec sleep 60'"
"""


def test_a_role_starts_after_another_also_when_all_restart(tmp_path: Path) -> None:
    (tmp_path / "connect.py").write_text("import socket, sys; socket.create_connection(('127.0.0.1', sys.argv[1]))")
    with started(tmp_path, ORDERED, nodes=2) as cluster:
        cluster.backend.processes.restart(cluster.nodes)
        cluster.start(cluster.nodes)


def test_a_role_that_starts_too_early_is_advised_to_wait(tmp_path: Path) -> None:
    config = 'roles.store = { count = 1, command = "sleep 60" }\nroles.app = { count = 1, command = "false" }'
    with pytest.raises(DidNotStartError, match='add after = "store"'), started(tmp_path, config, nodes=2):
        pass


@pytest.mark.parametrize("role", ["app", "nothing"])
def test_after_must_name_an_earlier_role(tmp_path: Path, role: str) -> None:
    (tmp_path / "system.toml").write_text(ORDERED.replace('after = "store"', f'after = "{role}"'))
    with pytest.raises(UserError, match=f"system.toml:8: .*no role `{role}` above this one"):
        _ = SystemSpec.parse(str(tmp_path)).definition
