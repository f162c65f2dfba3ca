"""Every run leaves a page that says what went wrong, needs no network, and runs no script but its own."""

from __future__ import annotations

import base64
import hashlib
import html
import re
import webbrowser
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.cli import cli
from bench.core.case import Case, plan
from bench.core.cluster import Cluster
from bench.core.operations import Put
from bench.core.verdict import Verdict
from bench.corpus import BUGS
from bench.report.page import promise
from bench.report.writer import try_write_report
from bench.runs import case_file, store
from bench.runs.manifest import Manifest, RunKind
from bench.runs.runner import Run, run_case, run_scenario
from bench.scenarios import SCENARIOS


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    return tmp_path / "runs"


def bench(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def played(runs: Path, **changes: object) -> Run:
    scenario = replace(SCENARIOS["three_nodes"], **changes)  # type: ignore[arg-type]
    return run_scenario(scenario, runs=runs, world="simulated", seed=7)


def page_of(folder: Path) -> str:
    return html.unescape(store.read(folder).report.read_text())


# What a page says


def test_the_page_of_a_broken_promise_says_what_was_promised_how_it_came_about_and_how_to_have_it_again(
    runs: Path,
) -> None:
    done = run_case(case_file.load(BUGS["no_prev_check"].case_file), runs=runs, world="simulated", name="bug")
    page = page_of(done.folder)
    (broken,) = [finding for finding in done.findings if finding.verdict is Verdict.INVALID]
    assert f'data-at="{broken.at_s}">{broken.reason}</a>' in page
    assert promise(broken.check) in page
    assert "entries are taken behind whatever stands there" in page, "which bug the nodes have on purpose"
    assert f"BROKEN: {broken.reason}" in page, "the story"
    assert "python -m bench replay bug.json" in page
    (address,) = re.findall('download="bug.json" href="data:application/json;base64,([^"]*)"', page)
    assert Case.from_json(base64.b64decode(address)) == case_file.load(BUGS["no_prev_check"].case_file), (
        "to be saved from it"
    )
    assert 'class="lost"' in page, "messages, which only another run of the case shows"


def test_the_faults_beside_a_finding_are_those_of_its_instant(runs: Path) -> None:
    def broken_while_cut(cluster: Cluster) -> None:
        with cluster.network.isolated("n1"):
            cluster.pass_time(cluster.now_s + 1)
        with cluster.network.isolated("n2"):
            cluster.pass_time(cluster.now_s + 1)
            raise AssertionError("it was not to be")

    (told,) = re.findall("Faults in force then: (.*)</p>", page_of(played(runs, play=broken_while_cut).folder))
    assert re.fullmatch(r"since \d+\.\d+ n1<->n2, n2<->n3 are cut \(blackhole\)\.", told)


def test_a_case_that_comes_with_the_bench_says_what_its_bug_may_lead_to(runs: Path) -> None:
    assert bench("replay", BUGS["forget_vote"].case_file, "--as-live").exit_code == 1
    page = page_of(store.find(runs, "last").folder)
    assert "python -m bench replay forget_vote.json --as-live" in page
    assert "What may follow: One term may have two leaders" in page
    assert "Raft demands instead: Figure 2: votedFor is updated on stable storage" in page


def test_a_case_that_another_program_has_played_is_not_played_once_more(
    runs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    done = run_case(case_file.load(BUGS["no_prev_check"].case_file), runs=runs, world="simulated", name="bug")
    monkeypatch.setattr("bench.report.run_view.code_digest", lambda: "another")
    assert bench("show", done.folder, "--svg", runs / "run.svg").exit_code == 0
    assert 'class="lost"' not in page_of(done.folder)


@pytest.mark.parametrize("limit", ["MOST_AGAIN", "AGAIN_S"])
def test_a_long_run_is_not_played_once_more_to_its_end_and_says_what_that_leaves_out(
    runs: Path, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    done = run_case(case_file.load(BUGS["no_prev_check"].case_file), runs=runs, world="simulated", name="bug")
    monkeypatch.setattr(f"bench.report.run_view.{limit}", 0)
    assert bench("show", done.folder, "--svg", runs / "run.svg").exit_code == 0
    page = page_of(done.folder)
    assert 'class="lost"' not in page
    assert "of messages only the votes that made a leader are known" in page


def test_a_page_needs_no_network_and_names_the_one_script_that_may_run(runs: Path) -> None:
    page = (played(runs).folder / "report.html").read_text()
    (script,) = re.findall(r"<script type=\"module\">(.*?)</script>", page, re.DOTALL)
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    assert f"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-{digest}'" in page
    assert not re.search(r"(src|href)=\"(?!#)", page)


def test_names_and_values_with_markup_are_shown_as_they_are(runs: Path) -> None:
    key, value = "<script>alert(1)", "</script><img src=x onerror=alert(2)>"

    def hostile(cluster: Cluster) -> None:
        leader = cluster.wait_for_leader()
        assert cluster.client(leader).call(Put(key, value)).outcome is None, f"{key} {value}"

    page = (played(runs, play=hostile).folder / "report.html").read_text()
    assert page.count("<script") == 1
    assert "<img" not in page
    assert html.escape(key) in page


def test_every_check_and_invariant_that_can_convict_says_what_it_promises() -> None:
    assert promise("logs_match").startswith("Log Matching")
    assert promise("linearizable").startswith("Writes, and the reads")
    assert promise("nodes_converge")
    assert promise("outcome") == "", "an author's own story says itself what it asks for"


# Runs that are not whole


def test_a_run_that_still_goes_on_has_a_page(runs: Path) -> None:
    with store.Recording(runs, Manifest(kind=RunKind.UP, name="up-default", world="live", plan=plan(3))) as recording:
        recording.note({"at_s": 1.0, "event": "kill", "node": "n1"})
        done = bench("show", "last", "--svg", runs / "run.svg")
        assert done.exit_code == 0, done.output
        assert "still going on" in page_of(recording.folder)


def test_a_run_that_has_no_report_is_told_in_a_sentence_and_keeps_its_verdict(runs: Path) -> None:
    folder = played(runs).folder
    (folder / "report.html").unlink()
    (folder / "report.html").mkdir()
    assert re.fullmatch(
        r"the run has no report \(IsADirectoryError: .*\); to see .* show \S+ --open", try_write_report(folder)
    )
    assert store.read(folder).manifest.verdict is Verdict.VALID


# The command


def test_a_picture_alone_is_written_for_a_bug_report(runs: Path, tmp_path: Path) -> None:
    played(runs)
    done = bench("show", "last", "--svg", tmp_path / "run.svg")
    assert done.exit_code == 0, done.output
    assert (tmp_path / "run.svg").read_text().startswith("<svg ")


@pytest.mark.parametrize("found", [True, False])
def test_a_report_is_opened_in_a_browser_or_its_file_is_named(
    runs: Path, monkeypatch: pytest.MonkeyPatch, found: bool
) -> None:
    opened: list[str] = []

    def open_(address: str) -> bool:
        opened.append(address)
        return found

    monkeypatch.setattr(webbrowser, "open", open_)
    folder = played(runs).folder
    done = bench("show", "last", "--open")
    assert opened == [(folder / "report.html").as_uri()]
    assert str(folder / "report.html") in done.output
    assert ("no browser was found" in done.output) is not found
