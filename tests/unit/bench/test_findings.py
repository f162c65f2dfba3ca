"""What is kept of a bug, and what `shrink` and `findings` say of it."""

from __future__ import annotations

import json
import resource
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner, Result
from rich.console import Console

from bench import cases, findings
from bench.case import Case
from bench.cli import cli
from bench.commands import finding
from bench.findings import State
from bench.schedule import Clients, Schedule
from bench.search.trial import Violation, convicted, try_out
from bench.verdict import Sight
from faults.errors import UserError

NODES = ("n1", "n2", "n3")


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    return tmp_path / "runs"


def bench(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def a_case(flaw: str | None = "commit_old_term", clients: int = 2) -> Case:
    faults = (Clients(at_s=0, for_s=1, number=clients),)
    return Case(schedule=Schedule(nodes=NODES, members=NODES, length_s=1, faults=faults), flaw=flaw)


def found(flaw: str = "commit_old_term", clients: int = 2) -> Violation:
    violation = try_out(a_case(flaw, clients)).violation
    assert violation is not None
    return violation


def test_a_bug_is_kept_once_with_its_smallest_case_and_how_often_it_was_found(runs: Path) -> None:
    for clients in (3, 2, 4):
        findings.keep(runs, found(clients=clients), Sight.CORE, again=True)
    (kept,) = findings.kept_in(runs).kept
    assert (kept.seen.times, kept.case, kept.seen.fingerprint) == (3, a_case(clients=2), found().fingerprint)
    assert cases.load(kept.file) == kept.case


def test_what_is_known_of_a_finding_leads_to_its_case(runs: Path) -> None:
    """It lies beside the case, and is named in its place by mistake."""
    kept = findings.keep(runs, found(), Sight.CORE)
    beside = kept.file.with_suffix(findings.SEEN)
    assert beside.exists()
    assert findings.known(runs, str(beside)) == findings.known(runs, str(kept.file))


def test_two_flaws_are_two_bugs_whatever_they_break(runs: Path) -> None:
    one = found()
    other = Violation(msgspec.structs.replace(one.case, flaw="forget_vote"), one.finding, "")
    assert findings.keep(runs, one, Sight.CORE).file != findings.keep(runs, other, Sight.CORE).file
    assert len(findings.kept_in(runs).kept) == 2


def test_two_kinds_of_breach_of_one_promise_are_two_bugs(runs: Path) -> None:
    one = found()
    other = replace(one, finding=replace(one.finding, breach="another kind"))
    assert findings.keep(runs, one, Sight.CORE).file != findings.keep(runs, other, Sight.CORE).file


def test_a_kept_case_is_still_judged_as_when_it_was_found_and_says_since_when_it_is_known(runs: Path) -> None:
    first = findings.keep(runs, found(clients=1), Sight.CORE)
    again = findings.keep(runs, found(clients=2), Sight.OUTSIDE)
    assert (again.case, again.seen.sight, again.seen.first) == (first.case, Sight.CORE, first.seen.first)


@pytest.mark.parametrize("flaw", [None, "forget_vote"])
def test_a_larger_case_takes_the_place_of_one_that_fails_no_more_or_otherwise(flaw: str | None, runs: Path) -> None:
    kept = findings.keep(runs, found(clients=1), Sight.CORE)
    kept.file.write_bytes(a_case(flaw, clients=1).to_json())
    assert findings.keep(runs, found(clients=2), Sight.CORE).case == a_case(clients=2)


def test_many_may_keep_one_bug_at_once(runs: Path) -> None:
    violations = [found(clients=clients) for clients in (1, 2, 3, 4)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda one: findings.keep(runs, one, Sight.CORE, again=True), violations))
    (kept,) = findings.kept_in(runs).kept
    assert (kept.seen.times, kept.case) == (4, a_case(clients=1))


def test_what_cannot_be_written_is_said_and_what_was_there_stays(runs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    kept = findings.keep(runs, found(clients=2), Sight.CORE)

    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(findings, "write_whole", full)
    with pytest.raises(UserError, match=r"\(No space left on device\); what was kept there before still is"):
        findings.keep(runs, found(clients=1), Sight.CORE)
    assert findings.read(kept.file) == kept


def test_a_full_disk_is_a_sentence_and_what_was_found_is_kept(runs: Path, tmp_path: Path) -> None:
    file = tmp_path / "large.json"
    file.write_bytes(a_case().to_json())
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (2048, before[1]))
    try:
        done = bench("shrink", file, "--jobs", 1)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    begun, *told = done.output.splitlines()
    assert (done.exit_code, begun.partition(" ")[0], len(told)) == (2, "shrinking", 1), done.output
    assert "make room, or set BENCH_RUNS" in done.output
    seen = convicted(a_case())
    assert seen is not None
    assert [kept.seen.fingerprint for kept in findings.kept_in(runs).kept] == [seen[1].fingerprint]


def test_what_cannot_be_read_is_put_aside_when_the_bug_is_found_again(runs: Path) -> None:
    kept = findings.keep(runs, found(), Sight.CORE)
    kept.file.write_bytes(b"\x00 no case")
    assert findings.keep(runs, found(), Sight.CORE).case == found().case
    assert kept.file.with_suffix(".unreadable").read_bytes() == b"\x00 no case"


def test_what_real_processes_broke_is_kept_beside_and_not_played_again_in_virtual_time(runs: Path) -> None:
    one = findings.keep(runs, found(clients=1), Sight.TRACES)
    live = findings.keep(runs, found(clients=3), Sight.TRACES, world="live")
    assert findings.read(one.file).case == a_case(clients=1)
    assert findings.read(live.file).case == a_case(clients=3)
    assert "--world live" in live.again
    one.file.write_bytes(a_case(flaw=None).to_json())
    done = bench("findings", "--recheck")
    assert (done.exit_code, State.NOT_TRIED in done.output, State.FIXED in done.output) == (0, True, True)


@pytest.mark.parametrize(
    ("flaw", "state", "status"),
    [
        ("commit_old_term", State.STILL_FAILS, 1),
        ("forget_vote", State.FAILS_OTHERWISE, 1),
        (None, State.FIXED, 0),
    ],
)
def test_a_finding_is_played_again_to_see_whether_it_still_fails(
    flaw: str | None, state: State, status: int, runs: Path
) -> None:
    kept = findings.keep(runs, found(), Sight.CORE)
    kept.file.write_bytes(a_case(flaw).to_json())
    done = bench("findings", "--recheck", "--json")
    (told,) = json.loads(done.output)
    assert (told["now"], done.exit_code) == (state, status)
    assert state in bench("findings", "--recheck").output


def test_who_judged_a_finding_judges_it_again(runs: Path) -> None:
    """From outside nobody can tell how entries were counted."""
    assert findings.recheck(findings.keep(runs, found(), Sight.CORE)).state is State.STILL_FAILS
    assert findings.recheck(findings.keep(runs, found(clients=1), Sight.OUTSIDE)).state is State.FIXED


def test_findings_are_no_runs_and_pruning_runs_leaves_them(runs: Path) -> None:
    assert "no findings" in bench("findings").output
    findings.keep(runs, found(), Sight.CORE)
    assert "no runs" in bench("runs").output
    assert "nothing to remove" in bench("runs", "--prune", "0").output
    listed = bench("findings").output
    assert "traces_follow_raft" in listed
    assert "commit_old_term" in listed


def test_on_a_narrow_terminal_the_case_of_a_finding_can_still_be_copied(
    runs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = findings.keep(runs, found(), Sight.CORE)
    monkeypatch.setattr(finding, "console", lambda: Console(width=60, force_terminal=True, color_system=None))
    assert f"  {kept.file}\n" in bench("findings").output


def test_a_finding_whose_flaw_is_gone_is_named_and_the_others_are_listed(runs: Path) -> None:
    gone = findings.keep(runs, found("forget_vote"), Sight.CORE)
    findings.keep(runs, found(), Sight.CORE)
    gone.file.write_bytes(a_case("no_such_flaw").to_json())
    done = bench("findings")
    assert "traces_follow_raft" in done.output
    assert f"not listed: {gone.file}: at flaw: there is no flaw 'no_such_flaw'" in done.output


# shrink


def test_a_run_becomes_a_small_case_that_plays(runs: Path, tmp_path: Path) -> None:
    file, small = tmp_path / "large.json", tmp_path / "small.json"
    file.write_bytes(a_case(clients=3).to_json())
    assert bench("play", file).exit_code == 1
    done = bench("shrink", "last", "--to", small, "--jobs", 1)
    assert done.exit_code == 0, done.output
    assert "to 0 faults" in done.output
    assert "no single fault, node or client can be left out" in done.output
    assert cases.load(small).schedule.faults == ()
    command = done.output.splitlines()[-1].split()
    assert command[:4] == ["python", "-m", "bench", "play"]
    assert "INVALID traces_follow_raft" in bench(*command[3:]).output


def test_when_time_is_up_the_smallest_so_far_is_kept(tmp_path: Path) -> None:
    file = tmp_path / "large.json"
    file.write_bytes(a_case(clients=3).to_json())
    done = bench("shrink", file, "--limit", 0, "--jobs", 1)
    assert (done.exit_code, "1 try" in done.output, "not all was tried" in done.output) == (0, True, True)
    assert len(findings.kept_in(tmp_path / "runs").kept) == 1


def test_what_fails_no_more_or_otherwise_or_is_no_case_is_a_sentence(runs: Path, tmp_path: Path) -> None:
    file = tmp_path / "case.json"
    file.write_bytes(a_case(flaw=None).to_json())
    kept = findings.keep(runs, found(), Sight.CORE).file
    kept.write_bytes(a_case("forget_vote").to_json())
    for asked, words in (
        (file, "breaks no promise in virtual time"),
        (kept, "it broke traces_follow_raft (leaders_count_their_own) before"),
        ("no-such-run", "no run"),
    ):
        done = bench("shrink", asked, "--jobs", 1)
        assert (done.exit_code, len(done.output.splitlines())) == (2, 1), done.output
        assert words in done.output
