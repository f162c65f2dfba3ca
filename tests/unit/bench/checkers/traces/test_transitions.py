"""Legal traces, and illegal ones for each trace rule."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.traces.rules import RULES
from bench.checkers.traces.transitions import traces_follow_raft
from bench.cluster.cluster import Cluster
from bench.core.case import Case
from bench.core.errors import ViolationError
from bench.core.evidence import Evidence, TraceRecord
from bench.core.timeline import (
    Record,
)
from bench.core.verdict import CheckResult, Verdict
from bench.replays import case_file
from bench.scenarios import test_basics, test_extended
from bench.scenarios.known_bugs import BUGS
from faults.kinds import (
    ClockDrift,
    DiskLoss,
)
from tests.plans import plan
from tests.unit.bench.cases import assert_recovered, run_with_recovery
from tests.unit.bench.records import Reimage, active
from tools.fuzz_node.cases import case_of

Line = tuple[str, TraceRecord]
"""A node and its next trace record."""
THREE = ("n1", "n2", "n3")


def write(node: str, event: str, term: int, **fields: Any) -> Line:
    return node, {"event": event, "term": term, **fields}


def start(node: str, term: int = 0, voted_for: str | None = None, last_index: int = 0) -> Line:
    return write(node, "start", term, pid=1, voted_for=voted_for, last_index=last_index)


def members(node: str, term: int, index: int, *voters: str, others: tuple[str, ...] = ()) -> Line:
    return write(node, "membership", term, index=index, voters=voters, others=others)


def term(node: str, term: int) -> Line:
    return write(node, "term", term)


def vote(node: str, term: int, candidate: str) -> Line:
    return write(node, "vote", term, candidate=candidate)


def role(node: str, term: int, role: str) -> Line:
    return write(node, "role", term, role=role)


def lease(node: str, term: int) -> Line:
    return write(node, "lease", term, until_s=99.0)


def commit(node: str, term: int, index: int, entry_term: int) -> Line:
    return write(node, "commit", term, commit_index=index, entry_term=entry_term)


def applied(node: str, term: int, index: int) -> Line:
    return write(node, "applied", term, index=index, digest="")


def taken(node: str, term: int, index: int) -> Line:
    return write(node, "snapshot_taken", term, index=index)


def installed(node: str, term: int, index: int) -> Line:
    return write(node, "snapshot_installed", term, index=index)


def campaigns(node: str, in_term: int) -> list[Line]:
    return [term(node, in_term), vote(node, in_term, node), role(node, in_term, "Candidate")]


def votes(in_term: int, candidate: str, *voters: str) -> list[Line]:
    return [line for voter in voters for line in (term(voter, in_term), vote(voter, in_term, candidate))]


def leads(node: str, in_term: int) -> list[Line]:
    return [role(node, in_term, "Leader"), lease(node, in_term)]


def adds(node: str, in_term: int, index: int, *voters: str) -> list[Line]:
    """Commit the preceding entry, then change the membership."""
    return [commit(node, in_term, index - 1, in_term), members(node, in_term, index, *voters)]


STARTED = [start(node) for node in THREE]
BOOTSTRAPPED = [*STARTED, *(line for node in THREE for line in (term(node, 1), members(node, 1, 1, *THREE)))]
"""The log has the configuration at 1."""
ELECTED = [*BOOTSTRAPPED, *campaigns("n1", 2), *votes(2, "n1", "n2", "n3"), *leads("n1", 2)]
"""The first entry of the term is at index 2."""
WRITTEN = [*ELECTED, *(line for node in THREE for line in (commit(node, 2, 4, 2), applied(node, 2, 4)))]
SUCCEEDED = [*WRITTEN, role("n1", 2, "Follower"), *campaigns("n2", 3), *votes(3, "n2", "n3"), *leads("n2", 3)]
"""n2 leads term 3, which n1 has not seen."""


def evidence(lines: list[Line], *timeline: Record, silent: tuple[str, ...] = ()) -> Evidence:
    """Build traces with one record per second. Each node that is not `silent` gets a final record."""
    last = [write(node, "stop", 0) for node in {node: None for node, _ in lines} if node not in silent]
    traces: dict[str, list[TraceRecord]] = {}
    for at_s, (node, record) in enumerate([*lines, *last]):
        traces.setdefault(node, []).append({"at_s": float(at_s), **record})
    return Evidence((), {node: tuple(trace) for node, trace in traces.items()}, timeline)


def check(lines: list[Line], *timeline: Record, silent: tuple[str, ...] = ()) -> CheckResult:
    return traces_follow_raft(evidence(lines, *timeline, silent=silent))


# Legal traces

ALLOWED: dict[str, list[Line]] = {
    "a term with a leader, and the next": [*SUCCEEDED, commit("n2", 3, 5, 3), term("n1", 3), commit("n1", 3, 5, 3)],
    "a failed pre-vote": [
        *WRITTEN,
        role("n3", 2, "PreCandidate"),
        role("n3", 2, "Follower"),
    ],
    "an election that nobody wins, and the next": [*WRITTEN, *campaigns("n3", 3), *campaigns("n3", 4)],
    "a candidate that asks for pre-votes before it stands again": [
        *WRITTEN,
        *campaigns("n3", 3),
        role("n3", 3, "PreCandidate"),
        *campaigns("n3", 4),
    ],
    "a vote persisted but not traced": [
        *[*BOOTSTRAPPED, *campaigns("n1", 2), *votes(2, "n1", "n2")],
        start("n3", 2, "n1", 1),
        *leads("n1", 2),
    ],
    "an election decided by an untraced vote": [
        *[*BOOTSTRAPPED, *campaigns("n1", 2)],
        start("n3", 2, "n1", 1),
        *leads("n1", 2),
    ],
    "a start with entries, a term and a vote that were never traced": [*WRITTEN, start("n3", 5, "n3", 9)],
    "a start with a snapshot": [*WRITTEN, taken("n3", 2, 4), start("n3", 2, "n1", 4), applied("n3", 2, 4)],
    "a start with an older snapshot, as the newest was damaged": [
        *[*WRITTEN, commit("n1", 2, 9, 2), commit("n3", 2, 9, 2), applied("n3", 2, 9), taken("n3", 2, 9)],
        *[start("n3", 2, "n1", 9), applied("n3", 2, 4), commit("n3", 2, 9, 2), applied("n3", 2, 9)],
        taken("n3", 2, 9),
    ],
    "a commit index that is learnt anew": [*WRITTEN, start("n3", 2, "n1", 4), commit("n3", 2, 2, 2)],
    "a snapshot of what is ahead": [
        *[*WRITTEN, commit("n1", 2, 9, 2), installed("n3", 2, 9), commit("n3", 2, 9, 2), applied("n3", 2, 9)],
    ],
    "two servers that join, one after the other": [
        *[*WRITTEN, *adds("n1", 2, 6, *THREE, "n4"), *adds("n1", 2, 8, *THREE, "n4", "n5")],
        commit("n1", 2, 8, 2),
    ],
    "a learner": [*WRITTEN, members("n1", 2, 5, *THREE, others=("n4",))],
    "a leader that removes itself, and leads until that is committed": [
        *[*WRITTEN, *adds("n1", 2, 6, "n2", "n3"), lease("n1", 2), commit("n1", 2, 6, 2), role("n1", 2, "Follower")],
        write("n1", "transfer", 2, to="n2"),
    ],
    "a removed node elected to commit its removal": [
        *[*WRITTEN, *adds("n1", 2, 6, "n2", "n3"), role("n1", 2, "Follower"), *campaigns("n1", 3)],
        *[*votes(3, "n1", "n2", "n3"), *leads("n1", 3)],
    ],
    "a follower's change of members that is taken back": [
        *[*WRITTEN, members("n1", 2, 5, *THREE, "n4"), members("n3", 2, 5, *THREE, "n4"), role("n1", 2, "Follower")],
        *[*campaigns("n2", 3), *votes(3, "n2", "n3"), *leads("n2", 3), members("n3", 3, 1, *THREE)],
        *[commit("n2", 3, 5, 3), members("n2", 3, 6, *THREE, "n5"), members("n3", 3, 6, *THREE, "n5")],
    ],
    "a follower that knows two changes at once, of which one was committed elsewhere": [
        *[*WRITTEN, *adds("n1", 2, 6, *THREE, "n4"), *adds("n1", 2, 8, *THREE, "n4", "n5")],
        *[members("n3", 2, 6, *THREE, "n4"), members("n3", 2, 8, *THREE, "n4", "n5"), commit("n3", 2, 7, 2)],
    ],
    "a stop traced before the rest of its round": [
        *[*WRITTEN, write("n3", "stop", 3), term("n3", 3)],
    ],
}


@pytest.mark.parametrize("lines", ALLOWED.values(), ids=ALLOWED)
def test_legal_trace_is_valid(lines: list[Line]) -> None:
    result = check(lines)
    assert result.verdict == Verdict.VALID, result.reason
    assert result.details == ()


# Illegal traces

NOT_ALLOWED: list[tuple[str, list[Line]]] = [
    ("term_increases", [*WRITTEN, term("n3", 2)]),
    ("term_increases", [*WRITTEN, term("n3", 1)]),
    ("acts_in_current_term", [*ELECTED, commit("n1", 1, 1, 1)]),
    ("acts_in_current_term", [*WRITTEN, lease("n1", 3)]),
    ("term_is_persistent", [*WRITTEN, start("n3", 1, None, 4)]),
    ("vote_is_persistent", [*WRITTEN, start("n3", 2, None, 4)]),
    ("vote_is_persistent", [*WRITTEN, start("n3", 2, "n3", 4)]),
    ("log_is_persistent", [*WRITTEN, start("n3", 2, "n1", 3)]),
    ("log_is_persistent", [*WRITTEN, start("n3", 2, "n1", 4), start("n3", 2, "n1", 3)]),
    ("one_vote_per_term", [*ELECTED, vote("n3", 2, "n2")]),
    ("one_vote_per_term", [*BOOTSTRAPPED, *campaigns("n1", 2), start("n3", 2, "n1", 1), vote("n3", 2, "n3")]),
    ("vote_requires_candidate", [*ELECTED, term("n3", 3), vote("n3", 3, "n2")]),
    ("role_transition_is_legal", [*WRITTEN, role("n2", 2, "Leader")]),
    ("role_transition_is_legal", [*WRITTEN, role("n1", 2, "PreCandidate")]),
    ("role_transition_is_legal", [*WRITTEN, role("n2", 2, "PreCandidate"), role("n2", 2, "Leader")]),
    ("role_transition_is_legal", [*WRITTEN, term("n1", 3), vote("n1", 3, "n1"), role("n1", 3, "Candidate")]),
    ("role_transition_is_legal", [*WRITTEN, start("n1", 2, "n1", 4), role("n1", 2, "Leader")]),
    (
        "election_increments_term",
        [*WRITTEN, *campaigns("n2", 3), role("n2", 3, "Follower"), role("n2", 3, "Candidate")],
    ),
    ("candidates_vote_for_themselves", [*WRITTEN, role("n2", 2, "Candidate")]),
    ("candidates_vote_for_themselves", [*WRITTEN, *campaigns("n2", 3), term("n2", 4), role("n2", 4, "Leader")]),
    (
        "election_safety",
        [
            *BOOTSTRAPPED,
            *campaigns("n2", 2),
            *campaigns("n1", 2),
            *votes(2, "n1", "n3"),
            *leads("n1", 2),
            *leads("n2", 2),
        ],
    ),
    ("election_requires_majority", [*BOOTSTRAPPED, *campaigns("n1", 2), *leads("n1", 2), *votes(2, "n1", "n2", "n3")]),
    (
        "election_requires_majority",
        [*BOOTSTRAPPED, *campaigns("n1", 2), term("n2", 2), vote("n2", 2, "n2"), *leads("n1", 2)],
    ),
    ("leader_is_voter", [*WRITTEN, *adds("n1", 2, 6, "n2", "n3"), commit("n1", 2, 6, 2), role("n1", 2, "Follower")]),
    ("only_leader_holds_lease", [*WRITTEN, lease("n2", 2)]),
    ("only_leader_holds_lease", [*WRITTEN, term("n1", 3), lease("n1", 3)]),
    ("only_leader_transfers", [*WRITTEN, write("n2", "transfer", 2, to="n3")]),
    ("commit_index_is_monotonic", [*WRITTEN, commit("n3", 2, 3, 2)]),
    ("no_entry_from_future_term", [*WRITTEN, commit("n3", 2, 5, 3)]),
    ("leader_commits_current_term", [*SUCCEEDED, commit("n2", 3, 5, 2)]),
    ("follower_commit_trails_leader", [*WRITTEN, commit("n3", 2, 5, 2)]),
    ("committed_entries_agree", [*SUCCEEDED, commit("n2", 3, 4, 3)]),
    ("committed_entries_agree", [*SUCCEEDED, commit("n2", 3, 5, 3), commit("n3", 3, 5, 2)]),
    ("applies_only_committed", [*WRITTEN, applied("n3", 2, 5)]),
    ("last_applied_is_monotonic", [*WRITTEN, applied("n3", 2, 3)]),
    ("state_machine_safety", [*WRITTEN, write("n3", "applied", 2, index=4, digest="other")]),
    ("snapshots_only_applied", [*WRITTEN, commit("n1", 2, 5, 2), taken("n1", 2, 5)]),
    ("snapshot_index_is_monotonic", [*WRITTEN, taken("n1", 2, 4), taken("n1", 2, 3)]),
    ("old_snapshots_are_not_installed", [*WRITTEN, installed("n3", 2, 3)]),
    ("leader_append_only", [*WRITTEN, members("n1", 2, 5, *THREE, "n4"), members("n1", 2, 1, *THREE)]),
    ("single_server_change", [*WRITTEN, members("n1", 2, 5, *THREE, "n4", "n5")]),
    ("single_server_change", [*WRITTEN, members("n1", 2, 5, "n1", "n2", "n4")]),
    ("one_config_change_at_a_time", [*WRITTEN, members("n1", 2, 5, *THREE, "n4"), members("n1", 2, 6, *THREE)]),
    ("config_change_needs_commit_in_term", [*SUCCEEDED, members("n2", 3, 6, *THREE, "n4")]),
    ("configurations_agree", [*WRITTEN, *adds("n1", 2, 6, *THREE, "n4"), commit("n1", 2, 6, 2)]),
]
"""Rules, each with a trace that violates it. `THEN` continues some of the traces."""
THEN: dict[str, list[Line]] = {
    "leader_is_voter": [*campaigns("n1", 3), *votes(3, "n1", "n2", "n3"), role("n1", 3, "Leader")],
    "configurations_agree": [members("n3", 2, 6, *THREE, "n5"), commit("n3", 2, 6, 2)],
}


@pytest.mark.parametrize(("rule", "lines"), NOT_ALLOWED)
def test_illegal_trace_violates_the_expected_rule(rule: str, lines: list[Line]) -> None:
    result = check([*lines, *THEN.get(rule, ())])
    assert result.verdict == Verdict.INVALID, result.reason
    assert f"({rule}: " in result.reason


def test_every_rule_has_an_illegal_trace() -> None:
    assert {rule.name for rules in RULES.values() for rule in rules} == {rule for rule, _ in NOT_ALLOWED}


def test_result_has_the_rule_time_and_context() -> None:
    result = check([*ELECTED, vote("n3", 2, "n2")])
    assert result.reason == (
        "n3 voted for n2 in term 2, although it had voted for n1 in this term (one_vote_per_term: Raft §5.2)"
    )
    assert result.at_s == float(len(ELECTED))
    assert f"not allowed: {result.at_s:.4f} n3 vote term=2 candidate=n2" in result.details
    assert any(line.startswith("before: ") and "n3 vote term=2 candidate=n1" in line for line in result.details)
    assert any(line.startswith("others: ") and "n1 vote term=2 candidate=n1" in line for line in result.details)


def test_overlapping_config_change_names_both_entries() -> None:
    result = check([*WRITTEN, members("n1", 2, 5, *THREE, "n4"), members("n1", 2, 6, *THREE)])
    assert result.reason.startswith(
        "n1 adopted the configuration of entry 6 (voters: n1, n2 and n3), although the previous change, at entry 5"
    )


def test_first_violation_is_reported() -> None:
    result = check([*ELECTED, vote("n3", 2, "n2"), vote("n2", 2, "n3")])
    assert result.reason.startswith("n3 ")


# Incomplete evidence


NOT_VOTED = [*BOOTSTRAPPED, *campaigns("n1", 2), *leads("n1", 2)]


@pytest.mark.parametrize(("silent", "verdict"), [(("n2",), Verdict.VALID), (("n1",), Verdict.INVALID)])
def test_silent_node_may_have_voted(silent: tuple[str, ...], verdict: Verdict) -> None:
    assert check(NOT_VOTED, silent=silent).verdict is verdict


@pytest.mark.parametrize("rule", ["vote_requires_candidate", "follower_commit_trails_leader"])
def test_silent_node_may_have_campaigned_or_committed(rule: str) -> None:
    lines = next(lines for name, lines in NOT_ALLOWED if name == rule)
    assert check(lines, silent=("n1", "n2")).verdict is Verdict.VALID


def test_clock_fault_allows_effects_before_causes() -> None:
    late = [*NOT_VOTED, *votes(2, "n1", "n2", "n3")]
    changed = active(ClockDrift("n1", 0.5), 1.0)
    assert check(late).verdict is Verdict.INVALID
    assert check(late, *changed).verdict is Verdict.VALID


def test_backdated_lease_expiry_is_valid() -> None:
    last_s = float(len(WRITTEN))
    before = evidence([*WRITTEN, write("n1", "lease", 2, until_s=1.5)])
    ended = {"event": "role", "at_s": 1.5, "term": 2, "role": "Follower"}
    traces = {**before.traces, "n1": (*before.traces["n1"][:-1], ended, {"event": "term", "at_s": last_s, "term": 3})}
    assert traces_follow_raft(Evidence((), traces, ())).verdict is Verdict.VALID


def test_majority_is_not_checked_without_a_configuration() -> None:
    begun = [*WRITTEN, start("n3", 2, "n1", 4), *campaigns("n3", 3)]
    assert check([*begun, *leads("n3", 3)]).verdict is Verdict.VALID
    configured = [*WRITTEN, start("n3", 2, "n1", 4), members("n3", 2, 1, *THREE), *campaigns("n3", 3)]
    assert check([*configured, *leads("n3", 3)]).verdict is Verdict.INVALID


@pytest.mark.parametrize("lines", [[], STARTED, BOOTSTRAPPED], ids=["none", "starts", "no leader"])
def test_trace_without_leader_is_unknown(lines: list[Line]) -> None:
    assert check(lines).verdict is Verdict.UNKNOWN


def test_trace_without_start_is_an_error() -> None:
    assert check(ELECTED[1:]).verdict is Verdict.ERROR


@pytest.mark.parametrize("wipe", [DiskLoss, Reimage])
def test_wiped_node_may_restart_from_scratch(wipe: type[DiskLoss | Reimage]) -> None:
    down_s = float(len(WRITTEN))
    lost = active(wipe("n3"), down_s - 0.5, down_s + 0.5)
    again = [*WRITTEN, start("n3"), term("n3", 2), members("n3", 2, 1, *THREE), commit("n3", 2, 4, 2)]
    assert check(again).verdict is Verdict.INVALID
    assert check(again, *lost).verdict is Verdict.VALID
    breaks = check([*again, commit("n3", 2, 3, 2)], *lost)
    assert breaks.verdict is Verdict.INVALID


# Nodes


def simulate(case: Case) -> Evidence:
    """Run a case without invariants until it ends or a node fails."""
    cluster = SimulatedCluster(case.plan)
    try:
        with cluster.backend.opened():
            run_with_recovery(cluster, case)
            assert_recovered(cluster)
    except (ViolationError, AssertionError):
        assert case.seeded_bug is not None
    return cluster.backend.evidence()


@pytest.mark.parametrize("seed", range(3))
def test_correct_nodes_follow_raft(seed: int) -> None:
    result = traces_follow_raft(simulate(case_of(seed, 5)))
    assert result.verdict == Verdict.VALID, result.reason
    assert result.details == ()


@pytest.mark.parametrize("scenario", [test_basics.test_kill_leader, test_extended.test_older_disk])
def test_scenarios_follow_raft(scenario: Callable[[Cluster], None]) -> None:
    with SimulatedCluster(plan(3, seed=1, profile="low-latency")) as cluster:
        scenario(cluster)
    assert traces_follow_raft(cluster.backend.evidence()).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("seeded_bug", "rule"),
    [
        ("forget_vote", "vote_is_persistent"),
        ("forget_term", "term_is_persistent"),
        ("commit_old_term", "leader_commits_current_term"),
        ("count_own_vote_twice", "election_requires_majority"),
        ("commit_past_prev", "committed_entries_agree"),
        ("two_changes_at_once", "one_config_change_at_a_time"),
    ],
)
def test_seeded_bug_violates_the_expected_rule(seeded_bug: str, rule: str) -> None:
    result = traces_follow_raft(simulate(case_file.load(BUGS[seeded_bug].case_file)))
    assert result.verdict is Verdict.INVALID
    assert f"({rule}: " in result.reason
