"""The commands of a search, with simulated clusters in place of real processes."""

from __future__ import annotations

import html
import json
import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench.core.case import Case, PlannedRound
from bench.core.violation import FailureSignature, StoredViolation
from bench.replays import case_file
from bench.report.brief import height
from bench.runs.result import Run
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from bench.search.case_runner import CaseRunner
from tests.docs import PROGRESS
from tests.round_cases import FAILING, case_of, write_rounds
from tests.unit.bench.cases import rounds_of
from tests.unit.bench.searches import FAILING_SEARCH, bench, simulate_clusters

pytestmark = pytest.mark.usefixtures("light_load")

EXPLORE = "explore --black-box --nodes 3 --no-shrink --json"


@pytest.fixture(autouse=True)
def simulated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    simulate_clusters(monkeypatch)
    monkeypatch.chdir(write_rounds(tmp_path).parent)


def test_the_summary_has_a_row_for_each_chosen_round_and_names_the_others(tmp_path: Path) -> None:
    faults = "-cut,-kill,-delay,-snapshot,-strand"  # The simulator cannot strand connections for a modifier.
    result = bench(tmp_path, f"{EXPLORE} --seeds 1 --rounds rounds.py,h*less,longer_log --faults {faults} -v")
    summary = json.loads(result.stdout)["summary"]
    rows = {row["round"]: (row["preconditions_met"] > 0, row["sources"]) for row in summary["rounds"]}
    assert result.exit_code == 0, result.output
    assert rows == {"harmless": (True, "mydb#1"), "hopeless": (False, "")}
    assert [row["fault"] for row in summary["faults"]] == ["pause"]
    gaps = {name: why for names, why in summary["skipped"].items() for name in names.split(", ")}
    assert gaps["longer_log"] == gaps["kill"] == "left out by --faults"
    assert gaps["hopeless"] == "timed out after 0.1 s waiting until: two nodes lead"
    assert "not chosen" in gaps["all other rounds"]
    assert summary["time_shares"].keys() == {"starts", "rounds", "recoveries"}
    assert re.search(r"harmless +\d+ .* modelled on mydb#1", result.stderr)
    assert "mydb#1" in next(tmp_path.rglob("summary-*.html")).read_text()


def test_rounds_that_only_complete_earn_no_valid(tmp_path: Path) -> None:
    result = bench(tmp_path, f"{EXPLORE} --seeds 1 --rounds rounds.py,unseen --for 1ms --verbose")
    summary = json.loads(result.stdout)["summary"]
    assert summary["verdict"] == "UNKNOWN"
    assert [(row["completed"], row["preconditions_met"]) for row in summary["rounds"]] == [(1, 0)]
    for shown in (result.stderr, next(tmp_path.rglob("summary-*.html")).read_text()):
        assert "modelled on mydb#2" in shown
        assert f"{summary['rounds'][0]['longest_gap_s']:.1f} s" in shown


def test_a_round_of_your_own_runs_plainly_first_and_then_in_new_modifiers(tmp_path: Path) -> None:
    result = bench(tmp_path, f"{EXPLORE} --seeds 1 --keep-all --rounds rounds.py,harmless,-many_writes --faults -kill")
    (file,) = tmp_path.rglob("case.json")
    first, *later = (planned.modifier for planned in rounds_of(case_file.read(file)).rounds)
    tried = set(later) - {""}
    assert result.exit_code == 0, result.output
    assert first == ""
    assert tried == {"late_link", "late_connection", "then_snapshot"}
    assert tried.isdisjoint({"many_writes", "after_restart", "then_restart"})
    assert (
        f"{len(tried)} of {len(tried)} combinations of a round and a modifier (an extra fault or load)" in result.stderr
    )


def test_a_resumed_search_keeps_its_verdict_only_while_its_rounds_are_the_same(tmp_path: Path) -> None:
    command = f"{EXPLORE} --seeds 1 --resume --rounds rounds.py,harmless --for 1ms"
    assert bench(tmp_path, command).exit_code == 0
    repeated = bench(tmp_path, command)
    assert repeated.exit_code == 0
    assert "VALID   no case ran now" in repeated.stderr
    with (tmp_path / "rounds.py").open("a") as rounds:
        rounds.write("# changed")
    changed = json.loads(bench(tmp_path, command).stdout)
    assert changed["cases"] == 1
    assert changed["done_earlier"] == 0


def test_a_round_is_credited_once_it_has_failed_alone(tmp_path: Path) -> None:
    result = bench(tmp_path, f"{EXPLORE} --seeds 4 --seeded-bug ack_on_append --rounds {FAILING}")
    output = json.loads(result.stdout)
    assert [row["found"] for row in output["summary"]["rounds"]] == [["INVALID"]]
    assert rounds_of(case_file.read(Path(output["violation"]["file"]))).rounds[-1].name == FAILING


@pytest.mark.parametrize("options", ["--no-shrink", "--keep-going --for 1ms --shrink-for 0s"])
def test_a_search_with_a_finding_explains_it_at_once_and_ends_with_one_screen(options: str, tmp_path: Path) -> None:
    command = f"explore --black-box --nodes 3 --seeds 4 --seeded-bug ack_on_append --rounds {FAILING} --json"
    result = bench(tmp_path, f"{command} {options}")
    document = json.loads(result.stdout)
    worst, *_ = document["summary"]["violations"]
    output = "\n".join(line for line in result.stderr.splitlines() if not PROGRESS.match(line))
    early, _, screen = output.rpartition("the run continues")
    assert early.splitlines()[1].startswith("INVALID found after")
    assert "events before the violation" in early
    assert "events before" not in screen
    assert re.search(r"evidence of seed \d is above", screen)
    without_faults = [line for line in screen.splitlines() if " the links " not in line]  # Those are never cut.
    assert height(without_faults) <= 30, screen
    assert screen.count(worst["reason"]) == 1
    assert f"replay: {worst['replay']}" in screen
    assert "1. search all rounds and cluster sizes (no --rounds, no --nodes)" in screen
    assert "not run" not in screen
    page, last = screen.rpartition("summary: ")[2].splitlines()
    assert Path(page).samefile(document["page"])
    assert re.search("before you change the code: .* shrink ", last)
    assert "(shrunk)" not in bench(tmp_path, "runs").output
    assert worst["reason"].removeprefix("lost write: ") in html.unescape(Path(document["page"]).read_text())


@pytest.mark.parametrize("options", ["--no-shrink --verbose", "--shrink-for 1m"])
def test_a_search_ends_with_evidence_after_shrinking_or_on_request(options: str, tmp_path: Path) -> None:
    command = f"explore --black-box --nodes 3 --seeds 4 --seeded-bug ack_on_append --rounds {FAILING}"
    output = bench(tmp_path, f"{command} {options}").output
    assert "events before the violation" in output.rpartition("the run continues")[2]


def test_a_further_finding_lists_its_faults(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.context.early_brief", lambda *_: "")  # As if only the final checks found it.
    result = bench(tmp_path, f"{EXPLORE} --seeds 1 --rounds rounds.py,two_panics --for 1ms")
    _, second = json.loads(result.stdout)["summary"]["violations"]
    assert "was killed" in result.stderr.rpartition(second["reason"])[2]


def test_each_finding_replays_a_case_of_its_own(tmp_path: Path) -> None:
    result = bench(tmp_path, f"{EXPLORE} --seeds 1 --rounds rounds.py,two_panics --for 1ms")
    first, second = json.loads(result.stdout)["summary"]["violations"]
    assert first["replay"] != second["replay"]
    for found in (first, second):
        (file,) = re.findall(r"replay (\S+)", found["replay"])
        assert Path(file).exists()


def test_the_case_of_an_unshrunk_finding_keeps_what_its_search_ignored(tmp_path: Path) -> None:
    known = "no writes after strand"
    result = bench(tmp_path, f"{EXPLORE} --seeds 1 --rounds rounds.py,two_panics --for 1ms --ignore '{known}'")
    first, *_ = json.loads(result.stdout)["summary"]["violations"]
    (file,) = re.findall(r"replay (\S+)", first["replay"])
    violation = case_file.read(Path(file)).violation
    assert violation is not None
    assert violation.ignored == (known,)


def test_a_finding_is_shrunk_to_one_round_that_fails_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.shrink.LOAD_ALONE", (PlannedRound("harmless"),))  # The real one is slow.
    (tmp_path / "long.json").write_bytes(
        case_of("harmless", "hopeless", FAILING, "harmless", seeded_bug="ack_on_append").to_json()
    )
    result = bench(tmp_path, "shrink long.json --black-box --rounds rounds.py")
    (smallest,) = map(case_file.read, tmp_path.rglob("smallest.json"))
    assert [turn.name for turn in rounds_of(smallest).rounds] == [FAILING]
    assert rounds_of(smallest).repeat == 1
    *_, command = re.findall("bench (replay .*)", result.output)
    assert "--rounds rounds.py" in command
    assert bench(tmp_path, command).exit_code == 1
    assert bench(tmp_path, "runs").output.count("(shrunk)") == 1


def test_a_round_that_failed_alone_only_by_chance_is_not_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    whole = case_of("harmless", FAILING, seeded_bug="ack_on_append")
    record = CaseRunner.record
    lucky = iter([True])

    def fail_once_if_smaller(runner: CaseRunner, case: Case, **_: object) -> Run:
        fails = case.body.entries == whole.body.entries or next(lucky, False)
        return record(runner, case if fails else case_of("harmless"))

    monkeypatch.setattr(CaseRunner, "record", fail_once_if_smaller)
    (tmp_path / "whole.json").write_bytes(whole.to_json())
    result = bench(tmp_path, "shrink whole.json --black-box --rounds rounds.py")
    (saved,) = map(case_file.read, tmp_path.rglob("smallest.json"))
    assert "shrunk to 1 round" in result.output
    assert saved.body.entries == whole.body.entries
    assert saved.violation is not None
    assert saved.violation.reproduced


def test_a_second_shrink_restores_the_whole_case_with_its_own_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    violation = StoredViolation(verdict="INVALID", signature=FailureSignature("lost write"), reason="as found")
    whole = case_of("harmless", FAILING, seeded_bug="ack_on_append").with_violation(violation)
    small = case_of(FAILING, seeded_bug="ack_on_append").shrunk_from(whole)
    record = CaseRunner.record
    failing = iter([small])
    monkeypatch.setattr(
        CaseRunner, "record", lambda runner, *_, **__: record(runner, next(failing, case_of("harmless")))
    )
    (tmp_path / "small.json").write_bytes(small.to_json())
    bench(tmp_path, "shrink small.json --black-box --rounds rounds.py")
    (saved,) = map(case_file.read, tmp_path.rglob("smallest.json"))
    assert saved.body.entries == whole.body.entries
    assert saved.violation is not None
    assert saved.violation.reason == "as found"


def test_a_search_that_has_used_up_its_time_still_measures_its_finding(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.search.shrink.LOAD_ALONE", (PlannedRound("short", 7),))  # The real one is slow.
    result = bench(tmp_path, f"{FAILING_SEARCH} --seeds 1000 --for 1ms --shrink-for 90m")
    assert "shrinking and measuring for up to 1 h 30 min" in result.output
    assert "failed again in 1 of 1" in result.output
    assert "before you change the code" not in result.output


def test_a_case_that_passes_is_not_shrunk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.case_runner.REPRODUCTION_ATTEMPTS", 1)
    (tmp_path / "passing.json").write_bytes(case_of("harmless").to_json())
    result = bench(tmp_path, "shrink passing.json --rounds rounds.py")
    assert result.exit_code == 2
    assert "nothing to shrink: the case is VALID" in result.output


def test_a_finding_that_is_ignored_is_counted_and_the_search_goes_on(tmp_path: Path) -> None:
    command = f"{FAILING_SEARCH} --seeds 0-1 --no-shrink --json"
    first = json.loads(bench(tmp_path, command).stdout)["search"]
    name = first["violations"][0]["name"]
    result = bench(tmp_path, f"{command} --ignore {shlex.quote(name)}")
    search = json.loads(result.stdout)["search"]
    assert name not in [violation["name"] for violation in search["violations"]]
    assert first["done"] == [[0, 0]]
    assert search["done"] == [[0, 1]]
    assert search["ignored"][name] > 0
    assert re.search(rf"ignored, in \d cases?: {re.escape(name)}", result.stderr)


def test_jobs_with_separate_seeds_and_a_time_limit_share_a_runs_folder(tmp_path: Path) -> None:
    for first in (1000, 2000):
        job = bench(tmp_path, f"{EXPLORE} --seeds {first}-{first + 999} --rounds rounds.py,once --for 1ms --resume")
        assert job.exit_code == 0, job.output
        assert json.loads(job.stdout)["search"]["done"] == [[first, first]]


def test_a_resumed_search_keeps_what_its_earlier_cases_have_reached(tmp_path: Path) -> None:
    command = f"{EXPLORE} --seeds 2 --rounds rounds.py,once"
    bench(tmp_path, f"{command} --for 1ms")
    resumed, finished = (json.loads(bench(tmp_path, f"{command} --resume").stdout) for _ in range(2))
    assert resumed["done_earlier"] == 1
    assert resumed["summary"]["cases"] == {"VALID": 1}
    assert finished["done_earlier"] == 2
    assert finished["summary"]["cases"] == {}
    assert finished["summary"]["verdict"] == "VALID"
    assert "once" not in ", ".join(finished["summary"]["skipped"]).split(", ")


def test_the_summary_of_a_resumed_search_has_its_earlier_violations(tmp_path: Path) -> None:
    command = f"{EXPLORE} --seeds 4 --seeded-bug ack_on_append --rounds {FAILING}"
    first, second = (bench(tmp_path, f"{command} --resume") for _ in range(2))
    (found,), (kept,) = (json.loads(result.stdout)["summary"]["violations"] for result in (first, second))
    assert second.exit_code == 1
    assert kept["name"] == found["name"]
    for field in ("report", "run", "round"):
        assert kept[field] == found[field] != ""
    assert f"report: {Path(kept['report']).relative_to(tmp_path)}" in second.stderr
    (replay,) = re.findall("bench (replay .*)", second.stderr)
    assert bench(tmp_path, replay).exit_code == 1


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--faults cuts", "'cuts'"),
        ("--rounds missing.py", "missing.py"),
        ("--rounds two_votes --faults -pause", "no round is left to run: two_votes needs pause, which --faults"),
        ("--rounds two_votes --nodes 2", "two_votes needs at least 3 nodes"),
        ("--faults cut,-cut", "leaves no fault"),
        ("--rounds -two_vote", "there is no round 'two_vote'; did you mean two_votes"),
        ("--rounds two_votes+then_restart", "cannot select then_restart: the search draws the modifiers"),
    ],
)
def test_a_mistake_in_the_options_is_named(options: str, words: str, tmp_path: Path) -> None:
    result = bench(tmp_path, f"{EXPLORE} {options}")
    assert result.exit_code == 2, result.output
    assert words in result.output


def test_a_known_bug_takes_the_options_of_a_case(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (file := tmp_path / "known.json").write_bytes(case_of("harmless").to_json())
    monkeypatch.setitem(THIRD_PARTY_BUGS, "known", SimpleNamespace(file=file, affected="konsul", fixed=None))
    result = bench(tmp_path, "replay known --backend live --attempts 2 --jobs 1 --rounds rounds.py --json")
    assert [(it["system"], it["attempts"]) for it in json.loads(result.stdout)] == [("konsul", {"VALID": 2})]


def test_shrink_takes_the_options_of_explore(tmp_path: Path) -> None:
    (tmp_path / "found.json").write_bytes(case_of(FAILING, seeded_bug="ack_on_append").to_json())
    bench(tmp_path, "shrink found.json --for 0s --timeout-scale 2 --disk posix")
    (smallest,) = map(case_file.read, tmp_path.rglob("smallest.json"))
    assert smallest.settings.timeout_scale == 2
    assert smallest.settings.disk == "posix"


def test_an_interrupted_run_stores_only_the_rounds_that_it_has_begun(tmp_path: Path) -> None:
    with (tmp_path / "rounds.py").open("a") as rounds:
        rounds.write('@fault_round(needs=["pause"])\ndef ctrl_c(cluster, context):\n    "Stop."\n')
        rounds.write("    raise KeyboardInterrupt\n")
    bench(tmp_path, f"{EXPLORE} --seeds 1 --rounds rounds.py,ctrl_c,once")
    (file,) = tmp_path.rglob("case.json")
    assert [planned.name for planned in rounds_of(case_file.read(file)).rounds] == ["ctrl_c"]
