"""The documented options of commands reach the cluster, or the run, with their meaning."""

import shlex
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner

from bench.commands import clients, faults, up
from bench.commands.main import cli
from bench.runs.specs import RunSpec
from bench.systems.spec import SystemSpec
from faults.kinds import AnyFault, Kill, Toxic, Trigger


@pytest.fixture(autouse=True)
def own_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def invoke(line: str) -> None:
    result = CliRunner().invoke(cli, shlex.split(line), catch_exceptions=False)
    assert result.exit_code == 0, result.output


def request_of(line: str, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Return the arguments of the last request that the command line sends to its cluster."""
    sent = []

    def send(_cluster: str, _command: str, **arguments: Any) -> dict[str, Any]:
        sent.append(arguments)
        return {"targets": ["n1"], "names": arguments.get("names"), "node": arguments.get("node")}

    for module in clients, faults:
        monkeypatch.setattr(module, "send_command", send)
    invoke(line)
    return sent[-1]


@pytest.mark.parametrize(
    ("line", "fault"),
    [
        ("kill n1 --before 'rename snap/*'", Kill(("n1",), on=Trigger("rename", "snap/*", after=False))),
        ("kill n1 --after 'rename snap/*'", Kill(("n1",), on=Trigger("rename", "snap/*", after=True))),
        ("kill n1 --after sync", Kill(("n1",), on=Trigger("sync", "*", after=True))),
        ("kill n1 --on-log elected", Kill(("n1",), on=Trigger(log="elected"))),
    ],
)
def test_a_fault_waits_for_its_event(line: str, fault: AnyFault, monkeypatch: pytest.MonkeyPatch) -> None:
    assert request_of(line, monkeypatch)["fault"] == msgspec.to_builtins(fault)


def test_a_toxic_affects_the_given_share_of_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    sent = request_of("toxic n1 n2 latency -a latency=5 --toxicity 0.25", monkeypatch)
    assert msgspec.convert(sent["fault"], Toxic).toxicity == 0.25


def test_background_clients_send_at_the_given_rate(monkeypatch: pytest.MonkeyPatch) -> None:
    sent = request_of("workload keys --clients 2 --rate 7", monkeypatch)
    assert sent == {"workload": "keys", "clients": 2, "rate_per_s": 7}


def spec_of_up(options: str, monkeypatch: pytest.MonkeyPatch) -> RunSpec:
    """Return the run that `up` would start."""
    specs: list[RunSpec] = []
    monkeypatch.setattr(up, "_prepare", lambda _: 0.0)
    monkeypatch.setattr(up, "_run", lambda spec, *_, **__: specs.append(spec))
    invoke(f"up 3 {options}")
    return specs[0]


@pytest.mark.parametrize("option", ["--full-disk", ""])
def test_up_prepares_a_full_disk_only_on_request(option: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert ("full_disk" in spec_of_up(option, monkeypatch).needs) == bool(option)


def test_arguments_and_config_lines_for_the_nodes_are_part_of_the_system(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("mydb.toml").write_text('command = "mydb {client.port}"\nfiles."my.conf" = "port {client.port}"')
    spec = spec_of_up("--system mydb.toml --node-arguments '--fast 1' --node-config 'limit 5'", monkeypatch)
    assert spec.manifest.system == SystemSpec.parse("mydb.toml").with_additions(["--fast 1"], ["limit 5"]).absolute()
