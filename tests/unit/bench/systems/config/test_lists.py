"""The lists of nodes in a command."""

from pathlib import Path

import pytest

from bench.systems.config.node import template_fields
from bench.systems.config.templates import fill_command
from bench.systems.protocol import NodePlan
from faults.links import Address
from tests.unit.bench.systems.config.configs import load_config

TWO_LISTS = """
each = "{node}={peer.port}"
lists.http = { each = "{node}@{client.port}", separator = "; " }
"""
ROLES = """
roles.server = { count = 2, ports = { admin = "clients" }, each = "{n}" }
roles.witness = { count = 1 }
lists.admin.each = "{admin.port}"
lists.http.each = "{client.port}"
"""


def arguments_of_n2(folder: Path, arguments: str, keys: str) -> list[str]:
    config = load_config(folder, f'command = "mydb {arguments}"{keys}')
    plans = {}
    for number in 1, 2, 3:
        name = f"n{number}"
        bases = {"peer": 7000, "client": 8000, "admin": 9000}
        ports = {port: Address("127.0.0.1", bases[port] + number) for port in config.for_node(name).ports}
        client = ports["client"]
        plans[name] = NodePlan(name, client, client, client, ports["peer"], folder / name, folder, 0.0, {}, ports)
    fields = template_fields(plans["n2"], plans, list(plans), config, {})
    return fill_command(config.commands[0], fields)[1:]


@pytest.mark.parametrize(
    ("template", "keys", "arguments"),
    [
        ("{peers} {peers.http}", TWO_LISTS, ["n1=7001,n3=7003", "n1@8001; n3@8003"]),
        ("--all={members.http}", TWO_LISTS, ["--all=n1@8001; n2@8002; n3@8003"]),
        ("{peers.http...}", TWO_LISTS, ["n1@8001", "n3@8003"]),
        ("{members:server} {members.http:server}", ROLES, ["1,2", "8001,8002"]),
        ("{members.http...:server}", ROLES, ["8001", "8002"]),
    ],
)
def test_each_list_has_its_own_format(tmp_path: Path, template: str, keys: str, arguments: list[str]) -> None:
    assert arguments_of_n2(tmp_path, template, keys) == arguments


def test_a_list_leaves_out_a_node_without_its_port(tmp_path: Path) -> None:
    assert arguments_of_n2(tmp_path, "{members.admin}", ROLES) == ["9001,9002"]
