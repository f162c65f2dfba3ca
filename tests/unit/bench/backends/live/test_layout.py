"""Where the connections of nodes and applications go."""

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import cast

from bench.backends.live.layout import lay_out, lay_out_application
from bench.backends.live.ports import Ports
from bench.backends.live.state import RunFiles
from bench.systems.spec import SystemSpec


def test_an_application_reaches_a_node_with_its_own_host_at_any_address_unless_the_port_is_fixed(
    tmp_path: Path,
) -> None:
    (tmp_path / "system.toml").write_text("""
        command = "true {client} {peer}"
        fixed_ports = { peer = 7946 }
    """)
    system = SystemSpec.parse(str(tmp_path)).definition
    files = cast("RunFiles", SimpleNamespace(node_folder=Path, trace_file=Path, zero_s=0))
    with closing(Ports()) as ports:
        plans, _ = lay_out(["n1", "n2"], system, ports, files)
        dial, _ = lay_out_application("alice", plans, ports, system.fixed_ports)
    own = plans["n1"].ports
    assert dial[own["client"]._replace(host="127.0.0.1")] == dial[own["client"]]
    assert own["peer"]._replace(host="127.0.0.1") not in dial


def test_a_connection_to_the_proxy_of_another_link_takes_the_own_link(tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text("""
        command = "true {client} {peer} {gossip}"
        ports = { client = "clients", peer = "peers", gossip = "peers" }
    """)
    files = cast("RunFiles", SimpleNamespace(node_folder=Path, trace_file=Path, zero_s=0))
    with closing(Ports()) as ports:
        plans, _ = lay_out(["n1", "n2", "n3"], SystemSpec.parse(str(tmp_path)).definition, ports, files)
        application, _ = lay_out_application("alice", plans, ports, fixed_ports=())
    n1, n2, n3 = plans.values()
    for address in n2.ports["peer"], n2.ports["gossip"]:
        gossiped = n1.dial[address]
        assert n3.dial[gossiped] == n3.dial[address] != gossiped
        assert application[gossiped] == application[address]
        assert n2.dial[gossiped] == address
        assert gossiped not in n1.dial
