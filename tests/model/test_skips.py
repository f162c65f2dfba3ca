"""The reason of a test that is skipped, because its system promises less than one of its calls needs."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import Cluster, UnsupportedError, Verdict
from tests.model.toy import modelled
from tests.runs import run_test

CONFIG = """
    command = "model {client} {peer}"
    consistency = "eventual"
    put = { path = "/{key}", body = "{value}" }
    get = { path = "/{key}" }
"""


def needs_linearizable_reads(cluster: Cluster) -> None:
    with cluster.run_clients("keys"):
        pass


def skips_itself(_: Cluster) -> None:
    raise UnsupportedError("not today")


@pytest.mark.parametrize(
    ("test", "reason"),
    [
        (needs_linearizable_reads, r'.* "eventual"; needed at test_skips.py:\d+: with cluster.run_clients\("keys"\)'),
        (skips_itself, "not today"),
    ],
)
def test_a_skip_names_the_call_that_needs_more(test: Callable[[Cluster], None], reason: str, tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text(CONFIG)
    with modelled():
        run = run_test(test, tmp_path / "runs", system=str(tmp_path))
    (outcome,) = (result for result in run.results if result.check == "outcome")
    assert outcome.verdict is Verdict.SKIPPED
    assert re.fullmatch(reason, outcome.reason)
