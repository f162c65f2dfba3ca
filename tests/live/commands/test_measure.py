"""`measure` on real processes. The figures depend on the machine, so only their lower bounds are asserted."""

from __future__ import annotations

import itertools
import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.commands.measure.benchmarks import LEADER_FAULTS, MEASUREMENTS, Measurement, sample_interleaved
from bench.core.case import PROFILES
from bench.systems.spec import SystemSpec
from tests.live.clusters import TOYS


@pytest.mark.long
@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize("name", MEASUREMENTS)
def test_a_measurement_yields_samples_and_a_picture(name: str, tmp_path: Path) -> None:
    # Long timeouts keep the leader in place although other tests share the cores.
    command = ["measure", name, "--trials", "1", "--profile", "high-latency", "--json"]
    done = CliRunner().invoke(cli, command, env={"BENCH_RUNS": str(tmp_path)}, catch_exceptions=False)
    assert done.exit_code == 0, done.output
    document = json.loads(done.stdout)
    ((sample,),) = (series["samples_ms"] for series in document["results"])
    # A new leader serves only after the old leader's lease.
    assert sample > (100 * PROFILES["high-latency"].leader_lease_timeout_s if name == "failover" else 0)
    assert Path(document["picture"]).read_text().count("<circle") == 1


@pytest.mark.usefixtures("toxiproxy")
def test_a_refused_temporary_folder_names_its_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    monkeypatch.setattr("bench.runs.store.why_unsuitable", lambda folder: folder.is_relative_to(temporary))
    result = CliRunner().invoke(cli, "measure failover", env={"BENCH_RUNS": str(tmp_path / "runs")})
    assert "set TMPDIR to" in " ".join(result.output.split())


@pytest.mark.usefixtures("toxiproxy", "interceptor")
def test_systems_alternate_on_new_clusters() -> None:
    counting = Measurement(lambda *_: (float(number) for number in itertools.count()), 1, trials_per_cluster=2)
    a, b = (SystemSpec.parse(str(TOYS / name)) for name in ("register.toml", "quorum.toml"))
    samples = sample_interleaved(counting, [a, b], "default", LEADER_FAULTS["kill"], 3)
    assert list(samples) == [(a, 0), (a, 1), (b, 0), (b, 1), (a, 0), (b, 0)]


def test_a_measurement_that_a_named_system_lacks_is_an_error(tmp_path: Path) -> None:
    command = ["measure", "election", "--system", "konsul", "--system", str(TOYS / "register.toml")]
    result = CliRunner().invoke(cli, command, env={"BENCH_RUNS": str(tmp_path)})
    assert result.exit_code == 2
    assert "measure failover instead" in " ".join(result.output.split())
