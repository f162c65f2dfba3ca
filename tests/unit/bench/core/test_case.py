"""Cases, plans and settings, and their JSON format."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from bench.core.case import PROFILES, Case, LoadSize, NodeSettings, PlannedRound, Rounds, Settings
from bench.core.operations import Leave
from bench.core.schedule import Admin, Clients, Schedule
from bench.core.steps import Steps, Wait
from faults.errors import UserError
from faults.kinds import Kill, MessageFaults, SlowDisk
from node.raft import FlowLimits, Timing
from tests.plans import plan
from tools.fuzz_node.cases import case_of

FAULTS = (
    Clients(at_s=0, for_s=5, number=2),
    Kill(at_s=1, for_s=1, node="leader", during_fsync=True),
    SlowDisk(at_s=1, for_s=1, node="n2", latency_ms=30),
    MessageFaults(at_s=2, for_s=1, loss=0.5),
    Admin(at_s=2, for_s=1, node="leader", request=Leave("n2")),
)
CASE = Case(
    settings=Settings(node=NodeSettings(trailing_logs=3)).with_profile("tight"),
    seed=7,
    seeded_bug="forget_vote",
    body=Schedule(nodes=("n1", "n2", "n3"), members=("n1", "n2"), length_s=5, faults=FAULTS),
)
PLANNED = (PlannedRound("two_votes", 3), PlannedRound("kill_while_serving[kill]", 4, "rename *"))
ROUNDS = Case(system="etcd", body=Rounds(nodes=5, load=LoadSize(32, 0), left_out=("delay",), repeat=8, rounds=PLANNED))
STEPS = Case(body=Steps(nodes=2, spare=1, steps=(Wait(1),)))


@pytest.mark.parametrize("case", [CASE, ROUNDS, STEPS, *(case_of(seed, 5) for seed in range(5))])
def test_case_round_trips_through_json(case: Case) -> None:
    assert Case.from_json(case.to_json()) == case


def test_json_has_one_line_for_changed_settings_and_one_per_fault() -> None:
    lines = Case.from_json(edited(set_to(0.05, "settings", "node", "commit_timeout_s"))).to_json().decode().splitlines()
    assert '"trailing_logs":3' in lines[1]
    assert "commit_timeout_s" not in lines[1]
    assert sum('"fault":' in line for line in lines) == len(FAULTS)


PAUSE = {"fault": "Pause", "node": "n1", "at_s": 0}


def edited(change: Callable[[dict[str, Any]], None], case: Case = CASE) -> bytes:
    content = json.loads(case.to_json())
    change(content)
    return json.dumps(content).encode()


def test_hand_edited_case_is_parsed() -> None:
    def edit(case: dict[str, Any]) -> None:
        del case["body"]["faults"][1]
        case["body"]["faults"][2]["at_s"] = 0.5
        case["body"]["nodes"][2] = "custom-node-name"

    parsed = Case.from_json(edited(edit))
    assert parsed.schedule.faults == (FAULTS[0], FAULTS[2], MessageFaults(at_s=0.5, for_s=1, loss=0.5), FAULTS[4])
    assert parsed.plan.nodes == ("n1", "n2", "custom-node-name")
    assert parsed.plan.members == ("n1", "n2")


def set_to(value: object, *path: str | int) -> Callable[[dict[str, Any]], None]:
    def change(case: Any) -> None:
        for step in path[:-1]:
            case = case[step]
        case[path[-1]] = value

    return change


@pytest.mark.parametrize(
    ("change", "place", "message"),
    [
        (set_to("Flood", "body", "faults", 1, "fault"), "body.faults[1].fault", "Flood"),
        (set_to(-1, "body", "faults", 1, "at_s"), "body.faults[1].at_s", ">= 0.0"),
        (set_to("soon", "body", "faults", 1, "at_s"), "body.faults[1].at_s", "`float`"),
        (set_to(1, "body", "faults", 1, "lucky"), "body.faults[1]", "lucky"),
        (set_to("n9", "body", "faults", 1, "node"), "body", r"fault 1 \(Kill\) names n9"),
        (set_to("n9", "body", "faults", 4, "request", "node"), "body", r"fault 4 \(Admin\) names n9"),
        (set_to("bake", "body", "faults", 4, "request", "ask"), "body.faults[4].request.ask", "bake"),
        (set_to("../n1", "body", "nodes", 0), "body.nodes[0]", "regex"),
        (set_to("n1\n", "body", "nodes", 0), "body.nodes[0]", "regex"),
        (set_to([f"n{n}" for n in range(10)], "body", "nodes"), "body.nodes", "length"),
        (set_to(["n1", "n1"], "body", "members"), "body", "members .* without duplicates"),
        (set_to(1e9, "body", "length_s"), "body.length_s", "86400"),
        (set_to([PAUSE] * 10_001, "body", "faults"), "body.faults", "length"),
        (set_to(0, "settings", "client_timeout_s"), "settings.client_timeout_s", "> 0"),
        (set_to(9.0, "settings", "node", "leader_lease_timeout_s"), "settings.node", "must hold"),
        (set_to(9, "settings", "trailing_logs"), "settings", "trailing_logs"),
        (set_to(1, "settings", "luck"), "settings", "luck"),
        (set_to(-1, "seed"), "seed", ">= 0"),
        (set_to(2**64, "seed"), "seed", "int"),
        (set_to(1, "luck"), "", "luck"),
        (set_to("script", "body", "kind"), "body.kind", "there are schedule, rounds, steps"),
        (set_to(1, "version"), "", "with version 1: this program reads version 3; rewrite it"),
        (lambda case: case.pop("version"), "", "with no version: this program reads version 3; rewrite it"),
    ],
)  # fmt: skip
def test_invalid_case_is_rejected_with_path_and_reason(
    change: Callable[[dict[str, Any]], None], place: str, message: str
) -> None:
    with pytest.raises(UserError, match=message) as raised:
        Case.from_json(edited(change))
    assert str(raised.value).startswith(f"at {place}: " if place else "")


@pytest.mark.parametrize(
    ("case", "change", "message"),
    [
        (ROUNDS, set_to(2, "body", "spare"), "the kind 'rounds' has no field 'spare'; there are nodes, load, left_out"),
        (ROUNDS, set_to(2, "spare"), "the kind 'rounds' has no field 'spare'"),
        (STEPS, set_to(False, "body", "retries"), "the kind 'steps' has no field 'retries'"),
        (CASE, set_to([], "body", "rounds"), "the kind 'schedule' has no field 'rounds'"),
        (CASE, set_to(5, "nodes"), "the field 'nodes' is in the wrong place; move it into 'body'"),
        (CASE, set_to(5, "body", "nodes"), "at body.nodes: Expected `array`"),
    ],
)
def test_a_field_of_another_kind_of_case_is_refused(
    case: Case, change: Callable[[dict[str, Any]], None], message: str
) -> None:
    with pytest.raises(UserError, match=message):
        Case.from_json(edited(change, case))


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(b"", id="nothing"),
        pytest.param(b"{", id="truncated"),
        pytest.param(b"\xff", id="invalid UTF-8"),
        pytest.param(b'{"seeded_bug": "\xff"}', id="invalid UTF-8 in a value"),
        pytest.param(b'{"\xff": 1}', id="invalid UTF-8 in a name"),
        pytest.param(b"[]", id="a list"),
        pytest.param(b"null", id="null"),
        pytest.param(b'{"schedule":' * 1000, id="truncated and deep"),
        pytest.param(b"[" * 100_000, id="deep"),
    ],
)
def test_malformed_json_is_a_user_error(content: bytes) -> None:
    with pytest.raises(UserError):
        Case.from_json(content)


def test_case_lists_its_needs_and_drops_unsupported_faults() -> None:
    assert CASE.body.needs == ("kill_during_fsync", "slow_disk", "message_faults", "leave")
    kept = CASE.schedule.without({"slow_disk", "message_faults", "kill_during_fsync"})
    assert kept.faults == (FAULTS[0], FAULTS[4])
    assert kept.names == CASE.body.names


def test_default_settings_match_node_defaults() -> None:
    settings = msgspec.structs.asdict(NodeSettings()) | NodeSettings().timings._asdict()
    for defaults in (Timing(), FlowLimits()):
        assert {name: settings[name] for name in vars(defaults)} == vars(defaults)


@pytest.mark.parametrize(
    ("timings", "message"),
    [
        ({"heartbeat_timeout_s": 9}, "must hold"),
        ({"leader_lease_timeout_s": 2}, "must hold"),
        ({"leader_lease_timeout_s": 0.1}, "every lease expires"),
    ],
)
def test_inconsistent_timeouts_are_rejected(timings: dict[str, float], message: str) -> None:
    with pytest.raises(UserError, match=message):
        NodeSettings(**timings)  # type: ignore[arg-type]


def test_profile_changes_only_timeouts() -> None:
    settings = Settings(node=NodeSettings(trailing_logs=3))
    for name, timings in PROFILES.items():
        changed = settings.with_profile(name)
        assert changed.node.timings == timings
        assert changed.node.trailing_logs == 3


def test_a_profile_sets_the_deadline_for_an_outage_unless_the_settings_have_their_own() -> None:
    assert [Settings().with_profile(name).outage_after_s for name in PROFILES] == [10, 10, 20, 5]
    assert {Settings(outage_after_s=45).with_profile(name).outage_after_s for name in PROFILES} == {45}


def test_spare_nodes_are_not_members() -> None:
    cluster_plan = plan(3, spare=2, seed=4, profile="tight")
    assert cluster_plan.nodes == ("n1", "n2", "n3", "n4", "n5")
    assert cluster_plan.members == ("n1", "n2", "n3")
    assert cluster_plan.seed == 4
    assert cluster_plan.settings.node.election_timeout_s == 0.1


def test_a_deadline_for_outages_that_leaves_no_time_for_an_election_is_refused() -> None:
    with pytest.raises(UserError, match="outage_after_s is too short"):
        Settings(node=NodeSettings(heartbeat_timeout_s=25, election_timeout_s=25))
