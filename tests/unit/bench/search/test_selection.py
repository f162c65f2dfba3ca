"""The cases of a search, the number of its clusters, and what it takes to be VALID."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sized
from functools import partial
from itertools import islice
from pathlib import Path

import pytest

from bench.core.capabilities import NOT_LIVE
from bench.core.case import Case, Rounds
from bench.core.verdict import Verdict
from bench.scenarios.rounds import ROUNDS, SWEEPS
from bench.search.capacity import OVERLOADED, WINDOW_S, ClusterCount, busy_share, most_clusters
from bench.search.cases import SearchSpace
from bench.search.context import CaseEvent, SearchContext
from bench.search.order import Order
from bench.search.search_result import BASIC_FAULTS, SearchResult
from bench.search.seeds import ranges_of
from bench.search.selection import FAULT_NAMES, faults_left_out, faults_of, select_rounds
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.host import host
from faults.host.portable import CpuLoad
from tests.unit.bench.cases import rounds_of

CONFIG = """
command = "true {client} {peer} {peers} {data}"
put = { path = "/{key}", body = "{value}" }
get = { path = "/{key}" }
"""
MET = tuple(ROUNDS)
DEFAULT = {name for name, it in ROUNDS.items() if it.family not in ("empty_voter", "damaged_file")}


def space_of(system: str = "etcd", faults: str = "", nodes: int | None = None) -> SearchSpace:
    space = SearchSpace(system=SystemSpec.parse(system), left_out=faults_left_out(faults.split()))
    return space.with_rounds(select_rounds([], ROUNDS), nodes)


def described(folder: Path, keys: str) -> SearchSpace:
    (file := folder / "system.toml").write_text(keys + CONFIG)
    return space_of(str(file))


def names_in(space: SearchSpace, seeds: Iterable[int] = range(40)) -> set[str]:
    return {planned.name for seed in seeds for planned in rounds_of(space.case_of(seed)).rounds}


def needs_in(space: SearchSpace) -> set[str]:
    return {need for name in names_in(space) for need in ROUNDS[name].needs}


def test_the_seed_decides_the_rounds_and_their_order() -> None:
    space = space_of()
    assert space.case_of(5) == space_of().case_of(5)
    assert (
        len(
            {
                tuple(planned.name for planned in rounds_of(space.case_of(seed)).rounds[:8])
                for seed in range(0, 1000, 100)
            }
        )
        == 10
    )


@pytest.mark.parametrize(
    ("unsupported", "left_out"),
    [
        ("replaced_member", {"sweep_install_as_new_member"}),
        (
            "kill_while_starting",
            {f"sweep_start_after_{stop}" for stop in ("kill", "power_loss", "shutdown")}
            | {"sweep_install_after_election", "sweep_install_as_new_member"},
        ),
        ("shutdown", {"sweep_shutdown", "sweep_start_after_shutdown"}),
        ("sweep_append", {"sweep_append"}),
        ("sweeps", {sweep.family for sweep in SWEEPS.values()}),
    ],
)
def test_what_is_unsupported_rules_out_the_sweeps_that_do_it(
    unsupported: str, left_out: set[str], tmp_path: Path
) -> None:
    (file := tmp_path / "system.toml").write_text(f'extends = "etcd"\nunsupported = ["{unsupported}"]')
    families = {spec.family for spec in space_of().sweeps}
    assert families - {spec.family for spec in space_of(str(file)).sweeps} == left_out


@pytest.mark.parametrize(
    ("variant", "fault"), [("kill_while_serving[power_loss]", "power_loss"), ("failed_fsync[follower]", "failed_fsync")]
)
def test_an_unsupported_variant_rules_out_only_the_sweeps_with_its_fault(
    variant: str, fault: str, tmp_path: Path
) -> None:
    (file := tmp_path / "system.toml").write_text(f'extends = "etcd"\nunsupported = ["{variant}"]')
    left = {spec.name for spec in space_of(str(file)).sweeps}
    assert {name for name in SWEEPS if name.startswith("sweep_snapshot[")} - left == {f"sweep_snapshot[{fault}]"}


def test_only_the_smallest_clusters_have_a_disk_that_can_fill_up() -> None:
    bodies = [rounds_of(space_of().case_of(seed)) for seed in range(28)]
    can_fill = [body for body in bodies if any("full_disk" in ROUNDS[planned.name].needs for planned in body.rounds)]
    assert {body.nodes for body in can_fill} == {3}
    assert {body.nodes for body in bodies} == {3, 4, 5}


def searched(space: SearchSpace, first_seed: int, cases: int = 7) -> list[list[str]]:
    """Return the rounds that each case of a search runs, if it has time for fourteen and its last one."""
    search = SearchContext(order=Order(space.rounds))
    executed = []
    for seed in range(first_seed, first_seed + cases):
        body = space.case_of(seed).body
        assert isinstance(body, Rounds)
        names: list[str] = []
        for planned in search.order(body, seed, partial(has_time, names), search.executions, tuple):
            search.events.append(CaseEvent(seed, planned.name))
            names.append(planned.name)
        executed.append(names)
    return executed


def has_time(executed: list[str]) -> bool:
    return len(executed) < 14


@pytest.mark.parametrize("first_seed", [0, 100, 1234])
def test_a_short_search_runs_every_family_that_applies(first_seed: int) -> None:
    space = space_of()
    executed = {ROUNDS[name].family for case in searched(space, first_seed, cases=8) for name in case}
    applicable = {known.family for known in ROUNDS.values() if known.weight and space.without.isdisjoint(known.needs)}
    applicable -= {sweep.family for sweep in SWEEPS.values()}  # They run in slices between these.
    assert executed == applicable - {"forgotten_connections"}  # etcd's system config lists it as unsupported.


@pytest.mark.parametrize("first_seed", [0, 100, 1234])
def test_every_fault_comes_early_and_every_round_before_a_second_run(first_seed: int) -> None:
    space = space_of(nodes=5, faults="-full_disk")
    cases = searched(space, first_seed, cases=12)
    early_needs = {need for case in cases[:3] for name in case for need in ROUNDS[name].needs}
    assert early_needs >= {need for spec in space.rounds for need in spec.needs if need in FAULT_NAMES}
    names = [name for case in cases for name in case if ROUNDS[name].place == "any"]
    second_run = next(place for place, name in enumerate(names) if name in names[:place])
    assert set(names[:second_run]) == set(names)


@pytest.mark.parametrize("first_seed", [0, 1234, 9000])
def test_a_search_begins_without_a_fault_then_has_single_faults_and_soon_overlaps_them(first_seed: int) -> None:
    (names,) = searched(space_of(), first_seed, cases=1)
    assert [faults_of([ROUNDS[name]]) for name in names[:5]] == [[], ["cut"], ["kill"], ["power_loss"], ["pause"]]
    assert "overlapping_faults" not in names[:10]
    assert "overlapping_faults" in names


def test_overlapping_faults_keep_their_share_of_a_long_search() -> None:
    names = [name for case in searched(space_of(), 9000, cases=30) for name in case]
    assert names.count("overlapping_faults") > len(names) / 10


def test_a_slow_round_is_run_less_often() -> None:
    space = space_of()._replace(rounds=tuple(spec for spec in space_of().rounds if spec.family == "failed_fsync"))
    search = SearchContext(order=Order(space.rounds), earlier={"failed_fsync[leader]": (1, 100.0)})
    body = space.case_of(0).body
    assert isinstance(body, Rounds)
    names = []
    for planned in islice(search.order(body, 0, lambda: True, search.executions, tuple), 10):
        search.events.append(CaseEvent(0, planned.name))
        names.append(planned.name)
    assert names == ["failed_fsync[follower]"] * 10


def test_rounds_for_a_new_cluster_come_first_and_those_that_harm_it_for_good_last() -> None:
    for seed, case in enumerate(searched(space_of(), 0)):
        opening = ["start", "first"] if seed % 4 == 1 else ["first"]
        assert [ROUNDS[name].place for name in case] == opening + ["any"] * (len(case) - len(opening) - 1) + ["last"]


def test_sizes_and_loads_vary_unless_the_size_is_given() -> None:
    cases = [rounds_of(space_of().case_of(seed)) for seed in range(30)]
    assert {case.nodes for case in cases} == {3, 4, 5}
    assert max(case.load.writers for case in cases) == 32
    assert min(case.load.value_bytes for case in cases) < 512 < 4096 < max(case.load.value_bytes for case in cases)
    assert {len(case.plan.nodes) for case in map(space_of(nodes=5).case_of, range(30))} == {5}


def test_every_case_survives_its_file() -> None:
    for case in map(space_of().case_of, range(20)):
        assert Case.from_json(case.to_json()) == case


@pytest.mark.parametrize("setting", ["snapshot_threshold", "trailing_logs"])
def test_a_case_has_only_the_settings_that_the_system_follows(setting: str, tmp_path: Path) -> None:
    case = described(tmp_path, f'env.VALUE = "{{settings.{setting}}}"').case_of(0)
    assert json.loads(case.to_json())["settings"]["node"].keys() == {setting}


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        ("two_votes empty_voter", {"two_votes", "empty_voter"}),
        ("late_* -late_append", {"late_vote", "late_heartbeats"}),
        ("slow_disk -slow_disk[leader]", {"slow_disk[follower]"}),
        ("-two_votes", DEFAULT - {"two_votes"}),
    ],
)
def test_rounds_are_chosen_by_name_family_or_pattern(names: str, expected: set[str]) -> None:
    assert {it.name for it in select_rounds(names.split(), ROUNDS)} == expected


@pytest.mark.parametrize(
    ("names", "left_out"),
    [("cut pause", {*FAULT_NAMES} - {"cut", "pause", *NOT_LIVE}), ("-kill", {"kill", "kill_during_fsync"})],
)
def test_a_fault_that_is_left_out_takes_its_rounds_with_it(names: str, left_out: set[str]) -> None:
    space = space_of(faults=names)
    assert {*rounds_of(space.case_of(0)).left_out} == left_out
    assert needs_in(space) & {"cut", "pause", *left_out} == {"cut", "pause"}


def test_a_fault_that_the_search_cannot_inject_is_refused() -> None:
    with pytest.raises(UserError, match="cannot inject clock_drift"):
        faults_left_out(["cut", "clock_drift"])


def test_the_rounds_inject_all_live_faults_but_those_of_scenarios() -> None:
    never_run = {*FAULT_NAMES} - {*NOT_LIVE, *faults_of(ROUNDS.values())}
    assert never_run == {"older_disk", "lost_files", "toxic"}


def test_a_config_leaves_out_faults_rounds_and_families(tmp_path: Path) -> None:
    names = names_in(described(tmp_path, 'unsupported = ["pause", "lagging_follower", "rolling_restart[kill]"]'))
    assert names >= {"old_leader_reads[cut]", "rolling_restart[shutdown]"}
    assert names.isdisjoint({"old_leader_reads[pause]", "lagging_follower[bandwidth]", "rolling_restart[kill]"})


def test_an_unknown_name_in_unsupported_is_reported_with_its_line(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"system\.toml:1: .*no capability or round 'flood'"):
        described(tmp_path, 'unsupported = ["flood"]')


def test_a_system_without_a_disk_loses_nodes_only_for_good(tmp_path: Path) -> None:
    space = described(tmp_path, 'unsupported = ["restart"]')
    assert {name for name in names_in(space) if "kill" in ROUNDS[name].needs} == {"minority_dies"}
    assert needs_in(space) & {"cut", "pause", "shutdown", "power_loss", "full_disk", "damaged_file"} == {
        "cut",
        "pause",
    }


def test_an_old_kernel_keeps_its_crash_points(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.cases.unsupported_here", lambda _: frozenset({"after_file_syscalls"}))
    assert names_in(space_of()) >= {name for name in ROUNDS if name.startswith("kill_while")}


def result_of(space: SearchSpace, hit: Iterable[str], met: Iterable[str], unknown: int = 0) -> SearchResult:
    """Return the result of twelve VALID cases, and some without a verdict."""
    seeds = ranges_of(range(12 + unknown))
    return SearchResult(
        code="",
        system="",
        space=space,
        seeds=seeds,
        done=ranges_of(range(12)),
        unknown=ranges_of(range(12, 12 + unknown)),
        faults_hit=frozenset(hit),
        preconditions_met=frozenset(met),
    )


@pytest.mark.parametrize(
    ("hit", "met", "unknown", "words"),
    [
        (("kill", "power_loss", "cut"), MET, 0, "no pause has hit a node in a finished case"),
        (BASIC_FAULTS, MET[:9], 0, "only 9 different rounds"),
        (BASIC_FAULTS, MET, 5, "have no verdict"),
    ],
)
def test_a_search_says_why_it_has_tested_too_little(
    hit: tuple[str, ...], met: tuple[str, ...], unknown: int, words: str
) -> None:
    result = result_of(space_of(), hit, met, unknown)
    assert words in result.reason
    assert result.verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(("met", "verdict"), [(1, Verdict.UNKNOWN), (2, Verdict.VALID)])
def test_half_of_a_few_chosen_rounds_must_meet_their_precondition(met: int, verdict: Verdict) -> None:
    names = [spec.name for spec in space_of().rounds[:4]]
    space = space_of().with_rounds(select_rounds(names, ROUNDS), None)
    assert result_of(space, BASIC_FAULTS, names[:met]).verdict is verdict


def test_a_fault_that_the_system_cannot_have_is_not_required(tmp_path: Path) -> None:
    space = described(tmp_path, 'unsupported = ["power_loss"]')
    assert result_of(space, ("kill", "pause", "cut"), MET).verdict is Verdict.VALID


@pytest.mark.parametrize(("cores", "expected"), [(0.1, 1), (1, 1), (1.25, 1), (1.5, 6), (2, 8)])
def test_only_a_machine_with_several_cores_gets_a_second_cluster(
    monkeypatch: pytest.MonkeyPatch, cores: float, expected: int
) -> None:
    monkeypatch.setattr(host, "cores", lambda: cores)
    now_s, count = 0.0, 0
    capacity = ClusterCount(most_clusters(), lambda: 0.0, lambda: now_s, idle=(0,))
    for _ in range(40):
        now_s += WINDOW_S
        count = capacity(count)
    assert count == expected


def test_an_overload_drops_one_cluster_and_waits_for_its_case_to_end() -> None:
    now_s = 0.0
    capacity = ClusterCount(8, lambda: 1.0, lambda: now_s)
    for _ in range(20):
        now_s += WINDOW_S
        count = capacity(3)
    assert count == 2


def test_the_successors_of_idle_cases_do_not_all_begin_at_once() -> None:
    now_s, count = 0.0, 0
    capacity = ClusterCount(8, lambda: 0.0, lambda: now_s)
    while count < 6:
        now_s += WINDOW_S
        count = capacity(count)
    assert capacity(0) == 2


@pytest.mark.parametrize(("loaded", "expected"), [((0, 1), 3), ((0,), 2)])
def test_a_cluster_is_added_within_seconds_only_if_all_others_run_rounds(loaded: Sized, expected: int) -> None:
    now_s = 0.0
    capacity = ClusterCount(8, lambda: 0.5, lambda: now_s, loaded=loaded)
    for _ in range(2):
        now_s += WINDOW_S
        count = capacity(2)
    assert count == expected


def test_a_short_lull_on_a_busy_machine_adds_no_cluster() -> None:
    now_s, share = 0.0, 0.0
    counts: list[int] = []
    capacity = ClusterCount(8, lambda: share, lambda: now_s)
    for measured in [0.9] * 40 + [0.5] * 20:
        now_s, share = now_s + WINDOW_S, measured
        counts.append(capacity(counts[-1] if counts else 0))
    assert counts[0] == counts[44] < counts[-1]


@pytest.mark.parametrize(("share", "expected"), [(0.5, 3), (0.9, 2)])
def test_an_idle_case_soon_gets_another_beside_it_if_the_cores_have_room(share: float, expected: int) -> None:
    now_s = 0.0
    idle = {7}
    capacity = ClusterCount(8, lambda: share, lambda: now_s, idle)
    count = 2
    for _ in range(4):
        now_s += WINDOW_S
        count = capacity(count)
    assert count == expected

    idle.clear()
    assert capacity(2) == 2


def test_a_search_returns_to_one_cluster_for_each_core_as_soon_as_an_overload_is_over() -> None:
    now_s, share = 0.0, 0.0
    counts = [2]
    capacity = ClusterCount(8, lambda: share, lambda: now_s)
    for measured in [2.0] * 20 + [0.5] * 2:
        now_s, share = now_s + WINDOW_S, measured
        counts.append(capacity(counts[-1]))
    assert counts[20] == 1
    assert counts[-1] == 2


def test_files_are_damaged_only_if_the_system_promises_to_notice() -> None:
    added = {it.family for it in select_rounds([], ROUNDS, ["damaged_file"]) if it.name not in DEFAULT}
    assert added == {"damaged_file"}


def test_every_round_runs_alone_if_it_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """That includes the rounds of weight 0, and forgotten_connections, which etcd's system config leaves out."""
    monkeypatch.setattr("bench.search.cases.unsupported_here", lambda _: frozenset())
    etcd = SearchSpace(system=SystemSpec.parse("etcd"))
    for name in ROUNDS:
        space = etcd.with_rounds(select_rounds([name], ROUNDS), named=[name])
        body = rounds_of(space.case_of(0))
        search = SearchContext(Order(space.rounds), rounds=space.rounds)
        order = search.order(body, 0, lambda: False, dict, search.slices(body))
        assert {planned.name for planned in order} == {name}


@pytest.mark.parametrize(("busy", "is_overloaded"), [(0.8, False), (1.0, True)])
def test_a_high_load_average_counts_only_if_the_cores_are_busy(
    busy: float, is_overloaded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.search.capacity.SPARE_BYTES", 0)
    monkeypatch.setattr(host.CpuMeter, "read", lambda _: CpuLoad(busy, per_core=4))
    assert (busy_share(host.CpuMeter()) > OVERLOADED) == is_overloaded
