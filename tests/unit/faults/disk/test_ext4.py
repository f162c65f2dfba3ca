"""The ext4 model against the states that Linux 6.1.195 left on 2026-12-27. tools/ext4/compare.py writes the table."""

import itertools
import re
from pathlib import Path

import pytest

from tests.unit.faults.disk.ext4 import TABLE, model_states

ROWS = [line.split(" -> ") for line in TABLE.read_text().splitlines()]


@pytest.mark.parametrize(("calls", "state"), ROWS, ids=range(1, len(ROWS) + 1))
def test_the_greatest_loss_is_that_of_the_kernel(calls: str, state: str, tmp_path: Path) -> None:
    greatest = next(states := model_states(calls, tmp_path))
    if greatest != state:  # The zeros of a lost append come only by chance.
        assert re.sub(r"_+\b", "", greatest) == re.sub(r"_+\b", "", state)
        assert state in states


def test_a_commit_by_chance_keeps_the_changes_in_order(tmp_path: Path) -> None:
    states = itertools.islice(model_states("mkdir p; mkdir q; mkdir r", tmp_path), 40)
    assert {"".join(re.findall("[pqr]", state)) for state in states} == {"", "p", "pq", "pqr"}


def test_a_call_that_fails_changes_nothing(tmp_path: Path) -> None:
    failing = "link a b; mkdir d; rename a d; rename missing a; remove d; open l; truncate l 0; link l m; remove m"
    for calls in failing, f"{failing}; fsync .":
        assert next(model_states(calls, tmp_path)) == next(model_states("sync", tmp_path))
