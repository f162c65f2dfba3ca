"""The HTML report: its content, self-containment and escaping."""

from __future__ import annotations

import base64
import hashlib
import html
import re
import webbrowser
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from bench.cluster.cluster import Cluster
from bench.commands.main import cli
from bench.core.case import Case
from bench.core.timeline import Killed, ScenarioEnded
from bench.core.verdict import CheckResult, Edge, Verdict
from bench.replays import case_file
from bench.report.page import describe_check, try_write_report, write
from bench.report.reproduce_pane import reproduce_pane
from bench.report.run_view import view_of
from bench.runs import store
from bench.runs.manifest import Manifest, RunKind
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios import test_basics
from bench.scenarios.known_bugs import BUGS
from bench.verdicts.checklist import ChecklistRow, CheckState, RecoveryCheck
from bench.workloads.key_value.requests import Put
from tests import recorded_runs
from tests.plans import plan
from tests.runs import run_test


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    return tmp_path / "runs"


def bench(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def run_three_nodes(
    runs: Path, scenario: Callable[[Cluster], None] = test_basics.test_three_nodes, **options: Any
) -> Run:
    run = run_test(scenario, runs, backend="simulated", seed=7, **options)
    write(run.stored)
    return run


def page_of(folder: Path) -> str:
    return html.unescape(store.read(folder).report.read_text())


# Content


def test_show_begins_with_the_failure_and_omits_checks_that_did_not_apply(runs: Path) -> None:
    run = run_three_nodes(runs, checks=(lambda _: CheckResult("fresh", Verdict.INVALID, "stale read", 1),))
    output = bench("show", run.folder).output
    assert "stale read" in output.splitlines()[1]
    assert "no fault was injected" not in output + page_of(run.folder)


def test_a_long_simulated_run_has_the_log_of_its_violation_and_says_what_the_report_lacks(
    runs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def many_writes(cluster: Cluster) -> None:
        for number in range(800):
            cluster.put("key", str(number))

    monkeypatch.setattr("bench.report.timeline.log_panel.MAX_LINES", 100)
    run = run_three_nodes(runs, many_writes, checks=(lambda _: CheckResult("early", Verdict.INVALID, "wrong", 0.01),))
    log = list(run.stored.log_lines())
    assert len(log) > 2400
    assert any("became Candidate" in line for line in log)
    assert "\tlog\tbecame Candidate" in page_of(run.folder)
    assert f"This page has 100 of {len(log):,} lines, those closest to a violation." in page_of(run.folder)


def test_report_describes_explains_and_reproduces_violation(
    runs: Path,
) -> None:
    result = run_case(case_file.load(BUGS["no_prev_check"].case_file), runs=runs, backend="simulated", name="bug")
    write(result.stored)
    page = page_of(result.folder)
    violation = result.decisive
    assert f"<h1>{violation.reason}</h1>" in page
    assert describe_check(violation.check) in page
    assert "without checking the term of the preceding entry" in page, "the seeded bug"
    assert f"VIOLATION: {violation.reason}" in page, "the explanation"
    assert "python -m bench replay bug.json" in page
    address, *_ = re.findall('download="bug.json" href="data:application/json;base64,([^"]*)"', page)
    assert Case.from_json(base64.b64decode(address)) == case_file.load(BUGS["no_prev_check"].case_file), (
        "to be saved from it"
    )


def test_one_event_gives_one_headline_and_other_checks_are_folded(runs: Path) -> None:
    first = CheckResult("fresh", Verdict.INVALID, "stale read; at n2", 0.1, details=("the read",), notes=("a pause",))
    second = CheckResult("ordered", Verdict.INVALID, "no legal order", 0.2)
    page = page_of(run_three_nodes(runs, checks=(lambda _: second, lambda _: first)).folder)
    shown, folded = page.split('<div id="checks"')
    assert re.search("<b>konsul</b>.*<h1>.*stale read; at n2.*</h1>.*<svg.*a pause.*the read", shown, re.DOTALL)
    assert re.findall(r'<div data-screen="\d"( hidden)?>\s*<h1>(.*)</h1>', shown) == [
        ("", first.reason),
        (" hidden", second.reason),
    ]
    assert re.findall('<label( hidden)?><input type="radio" name="screen"', shown) == ["", " hidden"]
    assert second.reason in folded
    assert ">VALID<" in folded
    assert ">VALID<" not in shown


@pytest.mark.parametrize(
    ("verdict", "headline"),
    [(Verdict.VALID, "All checks passed."), (Verdict.SKIPPED, "1 check passed, and 1 was skipped.")],
)
def test_the_headline_of_a_valid_run_counts_its_skipped_checks(runs: Path, verdict: Verdict, headline: str) -> None:
    stored = recorded_runs.store_run(runs, 3, [ScenarioEnded(1)], (), ())
    results = (CheckResult("first", Verdict.VALID, "fine"), CheckResult("mine", verdict, "why"))
    write(store.with_results(stored, store.CheckResults(offline=results)))
    assert f"<h1>{headline}</h1>" in page_of(stored.folder)


def test_the_command_of_a_test_says_which_violation_it_looks_for(runs: Path) -> None:
    outage = CheckResult("available", Verdict.OUTAGE, "no writes", 0.1)
    stored = recorded_runs.store_run(runs, 3, [], (), (), outage, CheckResult("fresh", Verdict.INVALID, "stale", 0.2))
    view = view_of(stored)
    assert [reproduce_pane(view, violation, 1).other_target for violation in view.violations] == ["fresh", ""]


@pytest.mark.parametrize(("crashed_s", "first"), [(0.15, "n1 exited"), (5, "n1 did not start")])
def test_a_crash_precedes_the_failure_that_revealed_it(runs: Path, crashed_s: float, first: str) -> None:
    failure = CheckResult("started", Verdict.FAILED, "n1 did not start", 0.1)
    crash = CheckResult("alive", Verdict.CRASH, "n1 exited", crashed_s)
    page = page_of(run_three_nodes(runs, checks=(lambda _: failure, lambda _: crash)).folder)
    assert re.findall("<h1>(.*)</h1>", page)[0] == first


def test_the_fault_that_was_active_at_a_failure_is_named_first(runs: Path) -> None:
    def broken_while_cut(cluster: Cluster) -> None:
        with cluster.network.isolated("n1"):
            cluster.backend.pass_time(cluster.now_s + 1)
        with cluster.network.isolated("n2"):
            cluster.backend.pass_time(cluster.now_s + 1)
            raise AssertionError("it was not to be")

    page = page_of(run_three_nodes(runs, scenario=broken_while_cut).folder)
    active, healed = re.findall('<a class="chip".*<b>(.*)</a>', page)
    assert active.startswith("cut (blackhole): n2 ↔ n1, n3</b>, since ")
    assert re.fullmatch(r"cut \(blackhole\): n1 ↔ n2, n3</b>, \S+ to \S+ s", healed)


def test_a_recovery_check_is_shown_in_every_state(runs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rows = [ChecklistRow(f"node {state}", check, state, "") for state in CheckState for check in RecoveryCheck]
    monkeypatch.setattr("bench.report.terminal.applicable_recovery_checks", lambda *_: rows)
    page = page_of(run_three_nodes(runs).folder)
    assert [state for state in CheckState if f">{state}<" not in page] == []


def test_a_cycle_is_drawn_with_a_sentence_per_edge(runs: Path) -> None:
    cycle = (Edge("T1", "T2", "wr", "T2 saw <b>"), Edge("T2", "T1", "rw", "T2 missed 1"))
    run = run_three_nodes(runs, checks=(lambda _: CheckResult("isolated", Verdict.INVALID, "G-single", cycle=cycle),))
    (drawing,) = re.findall('<svg class="cycle".*?</svg>', (run.folder / "report.html").read_text(), re.DOTALL)
    assert re.findall(r">\s*([^<\s][^<]*)<", drawing) == ["T1", "wr", "T2 saw &lt;b&gt;", "T2", "rw", "T2 missed 1"]


def test_seeded_bug_shows_consequence_and_raft_rule(runs: Path) -> None:
    assert bench("replay", BUGS["commit_old_term"].case_file).exit_code == 1
    page = page_of(store.find(runs, "last").folder)
    assert "python -m bench replay commit_old_term.json" in page
    assert "Possible consequence: A write that was acknowledged may be" in page
    assert "Raft requires: §5.4.2: entries of previous terms are never" in page


def test_page_is_self_contained_and_allows_one_script(runs: Path) -> None:
    page = (run_three_nodes(runs).folder / "report.html").read_text()
    (script,) = re.findall(r"<script type=\"module\">(.*?)</script>", page, re.DOTALL)
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    assert f"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-{digest}'" in page
    assert not re.search(r"(src|href)=\"(?!#)", page)


def test_markup_in_keys_and_values_is_escaped(runs: Path) -> None:
    key, value = "<script>alert(1)", "</script><img src=x onerror=alert(2)>"

    def hostile(cluster: Cluster) -> None:
        leader = cluster.wait_for_leader()
        assert cluster.client(leader).call(Put(key, value)).outcome is None, f"{key} {value}"

    page = (run_three_nodes(runs, scenario=hostile).folder / "report.html").read_text()
    assert page.count("<script") == 1
    assert "<img" not in page
    assert html.escape(key) in page


def test_checks_have_descriptions() -> None:
    assert describe_check("linearizable").startswith("Check that")
    assert describe_check("service_recovers")
    assert describe_check("no_node_crashes")
    assert describe_check("outcome") == "", "a scenario has its own description"


# Incomplete runs


def test_run_in_progress_has_a_report(runs: Path) -> None:
    with store.Recording(runs, Manifest(kind=RunKind.UP, name="up-default", backend="live", plan=plan(3))) as recording:
        recording.add_to_timeline(Killed(1.0, "n1"))
        result = bench("show", "last", "--svg", runs / "run.svg")
        assert result.exit_code == 0, result.output
        assert "still running" in page_of(recording.folder)


def test_report_failure_keeps_the_verdict(runs: Path) -> None:
    folder = run_three_nodes(runs).folder
    (folder / "report.html").unlink()
    (folder / "report.html").mkdir()
    assert re.fullmatch(
        r"the run has no report \(IsADirectoryError: .*\); for the traceback: .* show \S+ --open",
        try_write_report(folder),
    )
    assert store.read(folder).manifest.verdict is Verdict.VALID


# The command


def test_show_writes_standalone_svg(runs: Path, tmp_path: Path) -> None:
    run_three_nodes(runs)
    result = bench("show", "last", "--svg", tmp_path / "run.svg")
    assert result.exit_code == 0, result.output
    assert (tmp_path / "run.svg").read_text().startswith("<svg ")


@pytest.mark.parametrize("found", [True, False])
def test_show_opens_browser_and_prints_path(runs: Path, monkeypatch: pytest.MonkeyPatch, found: bool) -> None:
    opened: list[str] = []

    def open_(address: str) -> bool:
        opened.append(address)
        return found

    monkeypatch.setattr(webbrowser, "open", open_)
    folder = run_three_nodes(runs).folder
    result = bench("show", "last", "--open")
    assert opened == [(folder / "report.html").as_uri()]
    assert str(folder / "report.html") in result.output
    assert ("no browser was found" in result.output) is not found
