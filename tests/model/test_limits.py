"""A limit that a test states is exact, whatever timeout scale the system config has."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from bench.api import Cluster, Settings, WaitTimeoutError
from tests.model.backend import in_place_of_processes
from tests.model.toy import ToyBackend
from tests.runs import run_test

CONFIG = """
command = "true {client.port}"
put = { path = "/{key}", body = "{value}" }
get = { path = "/{key}" }
timeout_scale = 3
"""


@pytest.fixture
def system(tmp_path: Path) -> str:
    file = tmp_path / "slow.toml"
    file.write_text(CONFIG)
    return str(file)


@pytest.mark.parametrize(
    ("timeout_s", "chosen", "waited_s"),
    [
        pytest.param(8, {}, 8, id="stated"),
        pytest.param(None, {}, 60, id="default"),
        pytest.param(8, {"timeout_scale": 2}, 16, id="scale of the marker"),
        pytest.param(8, {"settings": Settings(timeout_scale=3)}, 24, id="scale of the settings"),
    ],
)
def test_only_a_chosen_scale_extends_a_stated_limit(
    timeout_s: float | None, chosen: dict[str, Any], waited_s: float, system: str, tmp_path: Path
) -> None:
    durations_s = []

    def test(cluster: Cluster) -> None:
        since_s = cluster.now_s
        with pytest.raises(WaitTimeoutError):
            cluster.wait_until(lambda: False, timeout_s=timeout_s)
        durations_s.append(round(cluster.now_s - since_s))

    with in_place_of_processes(partial(ToyBackend, None, "")):
        run_test(test, tmp_path / "runs", system=system, **chosen)

    assert durations_s == [waited_s]
