"""The result of a run whose client file fails, and of one whose node refuses."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.cluster.cluster import Cluster
from bench.core.case import Settings
from bench.core.verdict import Verdict
from tests.live.client_only import describe
from tests.runs import run_test

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("toxiproxy")]

CLIENT = """store = {}
def connect(host, port, timeout_s): return store
def put(db, key, value): db[key] = value
def get(db, key, linearizable):
    if key == "empty":
        %s
    return db.get(key)
"""


def write_empty_value(cluster: Cluster) -> None:
    cluster.put("empty", "")


@pytest.mark.parametrize(
    ("get", "verdict", "words"),
    [
        ("return b''", Verdict.VALID, ""),
        ("return db['value']", Verdict.ERROR, "client.py:6: KeyError: 'value'"),
        ("raise ConnectionError('no leader')", Verdict.OUTAGE, ""),
    ],
)
def test_only_a_refusal_is_an_outage(tmp_path: Path, get: str, verdict: Verdict, words: str) -> None:
    settings = Settings(outage_after_s=5)
    run = run_test(
        write_empty_value, tmp_path / "runs", system=describe(tmp_path, CLIENT % get), nodes=1, settings=settings
    )
    assert run.verdict is verdict, run.decisive.reason
    assert words in run.decisive.reason
