"""`doctor` reports as found only what is installed."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.systems.config.definition import LAUNCHER
from bench.systems.config.reading import read
from bench.systems.spec import SHIPPED
from faults.processes.syscall_probe import why_unavailable


@pytest.mark.parametrize(
    ("config", "status", "row"),
    [
        ('command = "sleep 9"', 0, "ok /"),
        ('command = "no-such-db"', 2, "there is no program no-such-db on PATH"),
        ('command = "sh -c no-such-db"', 0, "? not checked"),
        ('command = "{data}/db"', 0, "? not checked"),
        ('command = "sh x"\nprobe = "no-such-db -v"\nrequires = "run: make"', 2, "'no-such-db'; run: make"),
        ('command = "{python} x"\nprobe = "{python} -c \'import no_such_db\'"', 2, "No module named 'no_such_db'"),
        ('command = "sh x"\nenv = {A = "{release}", B = "{data}"}\nprobe = "printenv A"', 0, "ok found"),
    ],
)
def test_doctor_checks_the_named_system(tmp_path: Path, config: str, status: int, row: str) -> None:
    if reason := why_unavailable():
        pytest.skip(reason)
    (tmp_path / "mydb.toml").write_text(config)
    command = f"doctor --system {tmp_path}/mydb.toml --no-start"
    result = CliRunner().invoke(cli, command, env={"BENCH_RUNS": str(tmp_path)})
    about_the_system = " ".join(result.output.partition("\nsystem ")[2].partition("\ntoxiproxy")[0].split())
    assert result.exit_code == status, result.output
    assert row in about_the_system


def test_a_missing_prometheus_is_marked_as_optional(tmp_path: Path) -> None:
    environment = {"BENCH_RUNS": str(tmp_path), "PROMETHEUS": "no-such-program"}
    result = CliRunner().invoke(cli, "doctor --system konsul", env=environment)
    assert "Prometheus no optional: " in " ".join(result.output.split())


@pytest.mark.parametrize("name", SHIPPED)
def test_shipped_system_behind_a_shell_or_interpreter_has_a_probe(name: str) -> None:
    config = read(SHIPPED[name] / "system.toml")
    programs = [shlex.split(command)[0].strip("{}") for command in config.commands]
    assert config.probe or not any(map(LAUNCHER.fullmatch, programs))
