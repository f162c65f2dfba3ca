"""Golden transcripts in tests/unit/testdata."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.node.raft.transcript import run_once

TRANSCRIPTS = sorted((Path(__file__).parents[2] / "testdata").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_transcript_matches(path: Path, request: pytest.FixtureRequest) -> None:
    expected = path.read_text()
    actual = run_once(expected)
    if request.config.getoption("--regenerate"):
        path.write_text(actual)
    else:
        assert actual.splitlines() == expected.splitlines(), (
            f"read the difference; then: pytest {__file__} --regenerate"
        )


def test_edited_transcript_does_not_match() -> None:
    expected = "> cluster 1\n    n1: Follower in term 7\n"
    assert run_once(expected) != expected
    assert run_once(run_once(expected)) == run_once(expected)
