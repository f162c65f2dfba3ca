"""A search with known findings."""

import itertools
import json
import shlex
from dataclasses import replace
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import Causes, FailureSignature, Precondition
from bench.replays import case_file
from tests.unit.bench.cases import PASSED
from tests.unit.bench.searches import SHORT_ROUND_FILE, SHORT_SEARCH, bench, simulate_clusters

NOTE = 'ticket <1> "a"'


def lost_after(fault: str) -> CheckResult:
    signature = FailureSignature("lost write", faults=(fault,))
    precondition = Precondition(faults=(fault,))
    return CheckResult("linearizable", Verdict.INVALID, "it is gone", signature=signature, precondition=precondition)


class Team:
    """A project whose searches have one case for each of the given results."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.runs = folder / "runs"
        self.known = folder / "known"
        self.junit = folder / "junit.xml"
        self._monkeypatch = monkeypatch
        self.output = ""

    def search(self, *results: CheckResult, options: str = "") -> tuple[int, Any]:
        simulate_clusters(self._monkeypatch, results.__getitem__)
        options += f" --seeds {len(results)} --known {self.known} --no-shrink --json --junit {self.junit}"
        ended = bench(self.runs, f"{SHORT_SEARCH} {options}")
        self.output = ended.stderr
        return ended.exit_code, json.loads(ended.stdout)

    def mark(self, result: CheckResult) -> Path:
        _, found = self.search(result)
        (finding,) = found["summary"]["violations"]
        _, _, command = finding["mark_as_known"].partition(" known ")
        before = set(self.known.glob("*"))
        marked = bench(self.runs, f"known {command.replace('NOTE', shlex.quote(NOTE))}")
        assert marked.exit_code == 0, marked.output
        (file,) = set(self.known.glob("*")) - before
        return file


@pytest.fixture
def team(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, light_load: None) -> Team:
    return Team(tmp_path, monkeypatch)


def test_a_search_goes_on_after_a_known_finding_and_passes(team: Team) -> None:
    team.mark(lost_after("kill"))
    team.mark(lost_after("cut"))
    status, result = team.search(lost_after("kill"), PASSED, lost_after("kill"))
    assert (status, result["cases"], result["failed"]) == (0, 3, [])
    assert [(each["cases"], each["note"]) for each in result["known"]["findings"]] == [(2, NOTE), (0, NOTE)]
    assert team.output.endswith("0 new, 1 known, 1 not seen\n")
    assert "to see whether it is fixed: " in team.output
    suite = ElementTree.parse(team.junit)
    assert not list(suite.iter("failure"))
    assert "0 new, 1 known, 1 not seen" in [each.get("message") for each in suite.iter("skipped")]


def test_a_new_finding_fails_the_search_beside_a_known_one(team: Team) -> None:
    team.mark(lost_after("kill"))
    status, result = team.search(lost_after("kill"), lost_after("power_loss"))
    assert status == 1
    assert [each["name"] for each in result["summary"]["violations"]] == ["lost write after power_loss"]
    assert team.output.endswith("1 new, 1 known, 0 not seen\n")


@pytest.mark.parametrize("verdict", [Verdict.ERROR, Verdict.UNKNOWN])
def test_a_known_finding_excuses_no_case_without_a_verdict(team: Team, verdict: Verdict) -> None:
    team.mark(lost_after("kill"))
    status, result = team.search(lost_after("kill"), CheckResult("check", verdict, "no verdict"))
    assert (status, result["summary"]["verdict"]) == (2, verdict)


def test_a_resumed_search_follows_the_marks(team: Team) -> None:
    file = team.mark(lost_after("kill"))
    assert team.search(lost_after("kill"), options="--resume")[0] == 0
    file.write_text("".join(line for line in file.read_text().splitlines(True) if not line.startswith('"known"')))
    assert team.search(lost_after("kill"), options="--resume")[0] == 1


def test_a_crash_without_a_cause_cannot_be_marked(team: Team) -> None:
    _, result = team.search(CheckResult("no_node_crashes", Verdict.CRASH, "n1 exited", rule="status 1"))
    (finding,) = result["summary"]["violations"]
    assert not finding["mark_as_known"]
    refused = bench(team.runs, f"known {finding['run']} {team.known} note")
    assert "no recorded message, error or stack" in refused.stderr
    assert not team.known.exists()


def crash_in(frame: str) -> CheckResult:
    causes = Causes(message="a", frame=frame)
    return CheckResult("no_node_crashes", Verdict.CRASH, "n1 exited", precondition=Precondition(), causes=causes)


@pytest.fixture
def given_causes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.case_runner.with_causes", lambda run: run)


@pytest.mark.usefixtures("given_causes")
def test_a_mark_does_not_cover_the_other_cases_of_a_stored_finding(team: Team) -> None:
    crashes = (crash_in("apply"), crash_in("restore"))
    team.search(*crashes)
    team.mark(crash_in("apply"))
    assert team.search(*crashes, options="--resume")[0] == 3


@pytest.mark.usefixtures("given_causes")
def test_shrinking_does_not_swap_a_new_crash_for_a_known_one(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    team.mark(crash_in("apply"))
    crashes = itertools.chain([crash_in("restore")], itertools.repeat(crash_in("apply")))
    simulate_clusters(monkeypatch, lambda _: next(crashes))
    ended = bench(team.runs, f"{SHORT_SEARCH} --seeds 1 --known {team.known} --json")
    violation = case_file.read(Path(json.loads(ended.stdout)["violation"]["file"])).violation
    assert violation is not None
    assert (violation.causes.frame, violation.reproduced) == ("restore", 0)


def test_a_marked_case_is_not_fixed_on_the_build_that_failed(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    file = team.mark(replace(lost_after("pause"), precondition=Precondition()))
    file.write_text(file.read_text().replace('"verdict":', '"reproduced":20,"attempts":20,"verdict":'))
    simulate_clusters(monkeypatch, lambda _: PASSED)
    replay = f"replay {file} --rounds {SHORT_ROUND_FILE}"
    assert "this very build has failed before" in bench(team.runs, replay).output
    monkeypatch.setenv("BENCH_BUILD", "fix")
    fixed = bench(team.runs, replay)
    assert fixed.exit_code == 0, fixed.output
    assert 'delete the line "known"' in fixed.output


@pytest.mark.parametrize(("is_secondary", "status"), [(False, 1), (True, 0)])
def test_a_known_invalid_hides_only_its_side_effects_in_the_same_run(
    team: Team, monkeypatch: pytest.MonkeyPatch, is_secondary: bool, status: int
) -> None:
    team.mark(lost_after("kill"))
    other = CheckResult("one_leader", Verdict.INVALID, "two leaders", is_secondary=is_secondary)
    results = (lost_after("kill"), other)
    monkeypatch.setattr("bench.search.case_runner.with_causes", lambda run: replace(run, results=results))
    assert team.search(lost_after("kill"))[0] == status
