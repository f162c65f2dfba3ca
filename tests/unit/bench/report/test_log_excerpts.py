"""The lines of a log that a finding shows."""

from pathlib import Path

import pytest

from bench.core.evidence import Evidence
from bench.core.timeline import ScenarioEnded, Started
from bench.core.verdict import Finding, Verdict
from bench.report.log_excerpts import log_excerpts
from bench.runs.store import LOG, StoredRun
from bench.scenarios import test_basics
from tests.runs import run_test

LINES = [
    ("n1", 1, r'{"level":"panic","ts":"12:00","msg":"out of range","stacktrace":"raft.commitTo\n\tlog.go:326"}'),
    ("n1", 3, "starting again"),
    ("n2", 3, "cannot reach peer 75647a0b-f0bc-454d-a818-78c1be0011aa"),
    ("n2", 4, "cannot reach peer 1"),
    *(("n2", 5, f"campaigning in term {term}") for term in range(50)),
    ("n2", 6, "\tat java.base/java.lang.Thread.run(Thread.java:840)"),
    ("n2", 6, "-----"),
    ("n2", 11, "lost the connection"),
]
EVIDENCE = Evidence((), {}, (Started(0, "n1"), Started(2, "n1"), ScenarioEnded(10)))


@pytest.fixture
def run(tmp_path: Path) -> StoredRun:
    run = run_test(test_basics.test_three_nodes, tmp_path, world="simulated").stored
    (run.folder / LOG).write_text("".join(f"{node} {at_s:9.4f} INFO    log: {text}\n" for node, at_s, text in LINES))
    return run


def shown(run: StoredRun, finding: Finding | None) -> list[str]:
    return [line.split(maxsplit=1)[1] for lines in log_excerpts(run, EVIDENCE, finding).values() for line in lines]


def test_a_crash_shows_the_panic_with_its_stack(run: StoredRun) -> None:
    crash = Finding("check", Verdict.CRASH, "", 1.5, nodes=("n1",))
    assert shown(run, crash) == ["panic: out of range", "raft.commitTo", "log.go:326"]


def test_an_outage_shows_the_distinct_lines_of_the_stuck_node(run: StoredRun) -> None:
    outage = Finding("check", Verdict.OUTAGE, "", 9, nodes=("n2",))
    assert shown(run, outage) == ["cannot reach peer 1 (2 like this)", "campaigning in term 49 (50 like this)"]


def test_the_log_ends_before_the_final_kills(run: StoredRun) -> None:
    assert shown(run, None)[-1].startswith("campaigning")
