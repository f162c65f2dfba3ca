"""Failures of the bench are reported and not blamed on the nodes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from bench.checkers import leadership_transfer_is_prompt, no_bench_failure, traces_follow_raft
from bench.core.cluster import Cluster, ViolationError, WaitTimeoutError
from bench.core.evidence import FAILURE, PORT_TAKEN, Evidence
from bench.core.verdict import Finding, Verdict
from bench.runs import checking
from bench.runs.checking import excused, run_check
from bench.runs.runner import run_scenario
from bench.scenarios import SCENARIOS
from faults.links import RESTARTED


def restarts_toxiproxy(cluster: Cluster) -> None:
    cluster.note(RESTARTED, links="n1->n2", detail="Toxiproxy does not respond")


def times_out(cluster: Cluster) -> None:
    raise WaitTimeoutError("timed out after 20 s waiting until: a leader")


def fails_assertion(cluster: Cluster) -> None:
    raise AssertionError("n1 still leads")


def sees_two_leaders(cluster: Cluster) -> None:
    raise ViolationError("election_safety", "n1 and n2 lead term 7")


def test_proxy_restart_is_reported_with_time_and_cause() -> None:
    record = {"event": RESTARTED, "at_s": 3.5, "links": "", "detail": "Toxiproxy does not respond"}
    finding = no_bench_failure(Evidence((), {}, (record,)))
    assert finding.verdict is Verdict.UNKNOWN
    assert "at 3.5000" in finding.reason
    assert "Toxiproxy does not respond" in finding.reason
    assert no_bench_failure(Evidence((), {}, ())).verdict is Verdict.VALID


def test_taken_port_is_reported_with_program_and_node_output() -> None:
    taken = {"event": PORT_TAKEN, "at_s": 3.5, "node": "n1", "address": "127.0.0.1:7001", "detail": "nginx (pid 7)"}
    died = {"event": "died", "at_s": 4.0, "node": "n1", "exit_code": 2, "printed": "address already in use"}
    finding = no_bench_failure(Evidence((), {}, (taken, died)))
    assert finding.verdict is Verdict.UNKNOWN
    assert "n1 started at 3.5000, but its port 127.0.0.1:7001 was in use by nginx (pid 7)" in finding.reason
    assert finding.details == ("address already in use",)


FULL = {"event": FAILURE, "at_s": 3.5, "detail": "the disk of /runs is full"}


def test_bench_failure_is_reported_with_its_time() -> None:
    finding = no_bench_failure(Evidence((), {}, (FULL,)))
    assert (finding.verdict, finding.reason) == (Verdict.UNKNOWN, "at 3.5000 the disk of /runs is full")


@pytest.mark.parametrize(
    ("check", "verdict"),
    [
        ("outcome", Verdict.UNKNOWN),
        ("no_node_crashes", Verdict.UNKNOWN),
        ("service_recovers", Verdict.UNKNOWN),
        ("election_safety", Verdict.INVALID),
    ],
)
def test_bench_failure_excuses_only_findings_it_can_cause(check: str, verdict: Verdict) -> None:
    finding = Finding(check, Verdict.INVALID, "n1 has stopped by itself")
    assert excused(finding, Evidence((), {}, (FULL,))).verdict is verdict
    assert excused(finding, Evidence((), {}, ())) == finding


def test_bench_failure_excuses_a_custom_check() -> None:
    def writes_are_quick(evidence: Evidence) -> Finding:
        return Finding("writes_are_quick", Verdict.INVALID, "one took 9 s")

    assert run_check(writes_are_quick, Evidence((), {}, ())).verdict is Verdict.INVALID
    finding = run_check(writes_are_quick, Evidence((), {}, (FULL,)))
    assert (finding.verdict, finding.reason) == (
        Verdict.UNKNOWN,
        "one took 9 s; but at 3.5000 the disk of /runs is full",
    )


def test_bench_failure_excuses_a_failed_transfer_but_not_an_illegal_trace() -> None:
    def leads(term: int) -> dict[str, object]:
        return {"event": "role", "at_s": float(term), "role": "Leader", "term": term}

    start = {"event": "start", "at_s": 0.0, "term": 3, "voted_for": None, "last_index": 0}
    transfer = {"event": "transfer", "at_s": 1.5, "to": "n2", "term": 1}
    traces = {"n1": (leads(1), transfer, leads(3)), "n2": (leads(3),)}
    for timeline, verdict in (((), Verdict.INVALID), ((FULL,), Verdict.UNKNOWN)):
        assert leadership_transfer_is_prompt(Evidence((), traces, timeline)).verdict is verdict
        assert traces_follow_raft(Evidence((), {"n1": (start, leads(3))}, timeline)).verdict is Verdict.INVALID


@pytest.mark.parametrize("fails", [times_out, fails_assertion])
def test_bench_failure_excuses_a_failed_scenario(fails: Callable[[Cluster], None], tmp_path: Path) -> None:
    def disturbed(cluster: Cluster) -> None:
        restarts_toxiproxy(cluster)
        fails(cluster)

    for play, verdict in ((fails, Verdict.INVALID), (disturbed, Verdict.UNKNOWN)):
        run = run_scenario(replace(SCENARIOS["three_nodes"], play=play), runs=tmp_path, world="simulated")
        outcome = run.findings[0]
        assert (outcome.check, outcome.verdict, run.verdict) == ("outcome", verdict, verdict)
        assert ("the bench had to restart Toxiproxy" in outcome.reason) is (verdict is Verdict.UNKNOWN)


def test_bench_failure_never_excuses_a_safety_violation(tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        restarts_toxiproxy(cluster)
        sees_two_leaders(cluster)

    run = run_scenario(replace(SCENARIOS["three_nodes"], play=play), runs=tmp_path, world="simulated")
    assert (run.findings[0].check, run.verdict) == ("election_safety", Verdict.INVALID)


@pytest.mark.parametrize(
    ("reason", "verdict"), [("timed out after 20 s waiting until: a leader", "UNKNOWN"), ("assert 1 == 2", "INVALID")]
)
def test_a_clock_jump_excuses_only_a_stall(reason: str, verdict: str) -> None:
    jumped = Evidence((), {}, ({"at_s": 1.0, "event": "clock_offset", "node": "n1", "offset_s": 3600},))
    assert checking.excused(Finding("outcome", Verdict.INVALID, reason), jumped).verdict == verdict
