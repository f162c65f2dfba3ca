"""What the bench does to a cluster and nobody has asked for is told, and no verdict on the nodes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from bench.checkers import leadership_transfer_is_prompt, no_bench_failure, traces_follow_raft
from bench.core.cluster import Cluster, ViolationError, WaitTimeoutError
from bench.core.evidence import FAILURE, PORT_TAKEN, Evidence
from bench.core.verdict import Finding, Verdict
from bench.runs.checking import excused, run_check
from bench.runs.runner import run_scenario
from bench.scenarios import SCENARIOS
from faults.links import RESTARTED


def restarts_toxiproxy(cluster: Cluster) -> None:
    cluster.note(RESTARTED, links="n1->n2", detail="Toxiproxy does not answer")


def waits_in_vain(cluster: Cluster) -> None:
    raise WaitTimeoutError("not within 20 s: a leader")


def is_disappointed(cluster: Cluster) -> None:
    raise AssertionError("n1 still leads")


def sees_two_leaders(cluster: Cluster) -> None:
    raise ViolationError("one_leader_in_a_term", "n1 and n2 lead term 7")


def test_a_proxy_that_the_bench_had_to_start_again_is_named_with_when_and_why() -> None:
    record = {"event": RESTARTED, "at_s": 3.5, "links": "", "detail": "Toxiproxy does not answer"}
    found = no_bench_failure(Evidence((), {}, (record,)))
    assert found.verdict is Verdict.UNKNOWN
    assert "at 3.5000" in found.reason
    assert "Toxiproxy does not answer" in found.reason
    assert no_bench_failure(Evidence((), {}, ())).verdict is Verdict.VALID


def test_a_port_that_another_program_took_is_named_with_the_program_and_what_the_node_printed() -> None:
    taken = {"event": PORT_TAKEN, "at_s": 3.5, "node": "n1", "address": "127.0.0.1:7001", "detail": "nginx (pid 7)"}
    died = {"event": "died", "at_s": 4.0, "node": "n1", "exit_code": 2, "printed": "address already in use"}
    found = no_bench_failure(Evidence((), {}, (taken, died)))
    assert found.verdict is Verdict.UNKNOWN
    assert "n1 was started at 3.5000 without its port 127.0.0.1:7001: nginx (pid 7) listened there" in found.reason
    assert found.details == ("address already in use",)


FULL = {"event": FAILURE, "at_s": 3.5, "detail": "the disk of /runs is full"}


def test_what_the_bench_failed_in_is_named_with_when() -> None:
    found = no_bench_failure(Evidence((), {}, (FULL,)))
    assert (found.verdict, found.reason) == (Verdict.UNKNOWN, "at 3.5000 the disk of /runs is full")


@pytest.mark.parametrize(
    ("check", "verdict"),
    [
        ("outcome", Verdict.UNKNOWN),
        ("no_node_crashes", Verdict.UNKNOWN),
        ("service_recovers", Verdict.UNKNOWN),
        ("one_leader_in_a_term", Verdict.INVALID),
    ],
)
def test_a_failure_of_the_bench_excuses_what_it_can_explain(check: str, verdict: Verdict) -> None:
    found = Finding(check, Verdict.INVALID, "n1 has stopped by itself")
    assert excused(found, Evidence((), {}, (FULL,))).verdict is verdict
    assert excused(found, Evidence((), {}, ())) == found


def test_a_check_of_a_users_own_may_rest_on_what_the_bench_failed_in() -> None:
    def writes_are_quick(evidence: Evidence) -> Finding:
        return Finding("writes_are_quick", Verdict.INVALID, "one took 9 s")

    assert run_check(writes_are_quick, Evidence((), {}, ())).verdict is Verdict.INVALID
    found = run_check(writes_are_quick, Evidence((), {}, (FULL,)))
    assert (found.verdict, found.reason) == (Verdict.UNKNOWN, "one took 9 s; but at 3.5000 the disk of /runs is full")


def test_a_successor_that_the_bench_cut_off_need_not_lead_and_two_leaders_are_two_all_the_same() -> None:
    def leads(term: int) -> dict[str, object]:
        return {"event": "role", "at_s": float(term), "role": "Leader", "term": term}

    start = {"event": "start", "at_s": 0.0, "term": 3, "voted_for": None, "last_index": 0}
    handed = {"event": "transfer", "at_s": 1.5, "to": "n2", "term": 1}
    traces = {"n1": (leads(1), handed, leads(3)), "n2": (leads(3),)}
    for timeline, verdict in (((), Verdict.INVALID), ((FULL,), Verdict.UNKNOWN)):
        assert leadership_transfer_is_prompt(Evidence((), traces, timeline)).verdict is verdict
        assert traces_follow_raft(Evidence((), {"n1": (start, leads(3))}, timeline)).verdict is Verdict.INVALID


@pytest.mark.parametrize("fails", [waits_in_vain, is_disappointed])
def test_what_did_not_come_about_in_time_is_not_held_against_nodes_that_the_bench_got_in_the_way_of(
    fails: Callable[[Cluster], None], tmp_path: Path
) -> None:
    def disturbed(cluster: Cluster) -> None:
        restarts_toxiproxy(cluster)
        fails(cluster)

    for play, verdict in ((fails, Verdict.INVALID), (disturbed, Verdict.UNKNOWN)):
        done = run_scenario(replace(SCENARIOS["three_nodes"], play=play), runs=tmp_path, world="simulated")
        story = done.findings[0]
        assert (story.check, story.verdict, done.verdict) == ("outcome", verdict, verdict)
        assert ("the bench had to start Toxiproxy again" in story.reason) is (verdict is Verdict.UNKNOWN)


def test_no_interference_excuses_a_broken_promise_of_safety(tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        restarts_toxiproxy(cluster)
        sees_two_leaders(cluster)

    done = run_scenario(replace(SCENARIOS["three_nodes"], play=play), runs=tmp_path, world="simulated")
    assert (done.findings[0].check, done.verdict) == ("one_leader_in_a_term", Verdict.INVALID)
