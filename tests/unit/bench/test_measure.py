"""What the measurements' figures mean, and who has a turn when; no cluster runs here."""

from __future__ import annotations

import json
import re
import xml.etree.ElementTree as ET
from collections.abc import Callable, Generator, Sequence
from dataclasses import replace
from itertools import count, groupby
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from rich.console import Console

from bench.cli import cli
from bench.commands import figures, measuring
from bench.commands.aims import with_aims
from bench.evidence import Evidence, Record
from bench.measure import judging, outages
from bench.measure.histories import Shape
from bench.measure.outages import Outage
from bench.measure.registry import Experiment, Measurement, find, measurements
from bench.measure.result import Aim, Row, Series, Subject, together
from bench.measure.setting import Setting
from bench.measure.statistics import Summary, percentile
from bench.measure.traces import Traces
from bench.measure.turns import Trials, by_turns, planned, rows_of
from bench.report import distributions
from bench.systems import find_system
from faults.errors import UserError

HUNDRED = [float(value) for value in range(100, 0, -1)]


def test_a_percentile_is_a_value_that_was_measured() -> None:
    assert percentile([1.0, 2.0], 50) == 1.0
    assert percentile([1.0, 2.0], 51) == 2.0


@pytest.mark.parametrize(("percent", "value"), [(0, 1), (1, 1), (50, 50), (99, 99), (99.5, 100), (100, 100)])
def test_a_percentile_is_the_nearest_rank(percent: float, value: float) -> None:
    assert percentile(HUNDRED, percent) == value


def test_of_twenty_values_the_99th_percentile_is_the_worst() -> None:
    assert Summary.of(HUNDRED[:20]) == Summary(n=20, p50=90, p99=100, max=100)


@pytest.mark.parametrize(("values", "percent"), [([], 50), ([1.0], 101), ([1.0], -1)])
def test_nothing_has_no_percentile(values: list[float], percent: float) -> None:
    with pytest.raises(ValueError, match="percentile"):
        percentile(values, percent)


@pytest.mark.parametrize(
    ("aim", "unit", "words", "met"),
    [
        (Aim("p99", "<", 99), "ms", "p99 < 99 ms", False),
        (Aim("p99", "<=", 99), "ms", "p99 <= 99 ms", True),
        (Aim("max", "<", 100.5), "MiB", "max < 100.5 MiB", True),
        (Aim("p50", ">", 50, "etcd's"), "1/s", "p50 > 50/s, etcd's", False),
        (Aim("p50", ">=", 50), "1/s", "p50 >= 50/s", True),
    ],
)
def test_an_aim_says_in_words_what_it_holds_a_summary_to(aim: Aim, unit: str, words: str, met: bool) -> None:
    assert (aim.words(unit), aim.is_met(Summary.of(HUNDRED))) == (words, met)


def test_what_a_trial_finds_is_added_to_the_series_of_its_name() -> None:
    found = [Series("a", "ms", [1.0]), Series("b", "%", []), Series("a", "ms", [3.0, 2.0])]
    assert together(found) == [Series("a", "ms", [1.0, 3.0, 2.0]), Series("b", "%", [])]


def failovers(system: str, *values: float, profile: str = "default") -> Row:
    return Row(Subject("failover", "kill", system, profile), Series("", "ms", values))


def test_an_aim_that_is_a_part_of_what_others_reach_is_told_only_where_they_were_measured() -> None:
    ours, etcd = failovers("konsul", 400.0), failovers("etcd@3.6.14", 1000.0, 1500.0)
    beside, _ = with_aims([ours, etcd])
    (alone,) = with_aims([ours])
    assert [(aim.words("ms"), met) for aim, met in beside.judged()] == [
        ("p99 <= 600 ms", True),
        ("p99 <= 499.5 ms, 0.33 of etcd's", True),
    ]
    assert [aim.words("ms") for aim in alone.aims] == ["p99 <= 600 ms"]
    assert with_aims([failovers("konsul", 400.0, profile="high-latency"), etcd])[0].aims == ()


# What is read off an outage


def role(at_s: float, name: str, term: int) -> Record:
    return {"event": "role", "at_s": at_s, "role": name, "term": term}


def outage(**traces: Sequence[Record]) -> Outage:
    """n1 leads until it is struck at 10 s, and clients are not served from 9.99 s to 10.5 s."""
    first = (role(1, "Leader", 1), {"event": "lease", "at_s": 9.9, "until_s": 10.2, "term": 1})
    found = {"n1": first, **{node: tuple(trace) for node, trace in traces.items()}}
    return Outage("n1", 10.0, (9.99, 10.5), Evidence((), found, ()), is_traced=bool(traces))


ELECTED = outage(
    n2=[
        role(10.1, "PreCandidate", 1),
        role(10.15, "Leader", 2),
        {"event": "lease", "at_s": 10.15, "until_s": 10.6, "term": 2},
        {"event": "commit", "at_s": 10.16, "term": 2, "commit_index": 8, "entry_term": 1},
        {"event": "commit", "at_s": 10.3, "term": 2, "commit_index": 9, "entry_term": 2},
    ],
    n3=[role(10.12, "PreCandidate", 1), role(10.13, "Follower", 2)],
)


@pytest.mark.parametrize(
    ("read", "ms"),
    [(outages.detection, 100), (outages.election, 200), (outages.failover, 510), (outages.overlap, 50)],
)
def test_each_part_of_an_outage_goes_from_one_event_to_another(
    read: Callable[[Outage], Sequence[Series]], ms: float
) -> None:
    """A leader is there once an entry of its own term is committed, and two overlap as long as both may say so."""
    ((value,),) = (series.values for series in read(ELECTED))
    assert value == pytest.approx(ms)


def test_of_nodes_that_write_nothing_down_only_what_clients_see_is_known() -> None:
    silent = outage()
    read = (outages.detection, outages.election, outages.overlap, outages.failover)
    assert [len(series.values) for one in read for series in one(silent)] == [0, 0, 0, 1]


def test_a_trace_is_read_on_from_where_it_ended_with_what_the_node_had_become(tmp_path: Path) -> None:
    file = tmp_path / "trace.jsonl"
    traces = Traces({"n1": file})
    lines = [
        json.dumps(record) for record in (role(1, "Leader", 1), {"event": "commit", "at_s": 2}, role(3, "Leader", 2))
    ]
    file.write_text("\n".join(lines)[:-5])
    assert [record["at_s"] for record in traces.newest()["n1"]] == [1, 2]
    with file.open("a") as trace:
        trace.write(f"{lines[2][-5:]}\n")
    assert [record["at_s"] for record in traces.newest()["n1"]] == [1, 3]


# Turns


def counting(setting: Setting) -> Generator[float, None, None]:
    """Its trials count from 1 in each turn."""
    yield from map(float, count(1))


def measured(name: str, run: Callable[[Setting], Generator[float, None, None]] = counting) -> Measurement:
    """A measurement that just tells what its experiment has seen."""
    experiment = Experiment(run, trials=3, at_once=2, faults=("",), on_systems=True, on_links=True)
    return Measurement(name, experiment, lambda seen: [Series("", "ms", [seen])])


SETTING = Setting(Path())


def trials_of(*chosen: Measurement, systems: Sequence[str] = ("a", "b"), wanted: int | None = None) -> list[Trials]:
    return planned(chosen, SETTING, systems=systems, profiles=["default"], faults=[], trials=wanted)


def test_systems_have_their_turns_one_after_the_other_until_all_trials_are_made() -> None:
    trials = trials_of(measured("one"), wanted=5)
    order = [one.setting.system for one in by_turns(trials, lambda *_: pytest.fail("nothing fails"))]
    assert [system for system, _ in groupby(order)] == ["a", "b"] * 3
    assert [row.series.values for row in rows_of(trials)] == [[1, 2, 1, 2, 1]] * 2


def test_measurements_of_one_experiment_read_the_same_trials() -> None:
    one = measured("one")
    other = Measurement("other", one.experiment, lambda seen: [Series("twice", "ms", [2 * seen])])
    (trials,) = trials_of(one, other, systems=["a"])
    list(trials.turn())
    assert [row.series.values for row in rows_of([trials])] == [[1, 2], [2, 4]]


def test_who_fails_is_told_and_tried_once_more_and_the_others_go_on() -> None:
    def failing(setting: Setting) -> Generator[float, None, None]:
        if setting.system == "a":
            raise UserError("no")
        yield from counting(setting)

    told: list[str] = []
    trials = trials_of(measured("one", failing))
    list(by_turns(trials, lambda one, error: told.append(f"{one}: {error}")))
    assert told == ["one a default: no"] * 2
    assert [(row.subject.system, row.series.summary and row.series.summary.n) for row in rows_of(trials)] == [("b", 3)]


def test_a_turn_ends_what_its_experiment_had_begun() -> None:
    closed: list[int] = []

    def opening(setting: Setting) -> Generator[float, None, None]:
        try:
            yield from counting(setting)
        finally:
            closed.append(1)

    list(by_turns(trials_of(measured("one", opening), systems=["a"]), lambda *_: None))
    assert len(closed) == 2


# The command

Command = Callable[[str], Result]


struck = replace(measured("struck"), experiment=replace(measured("struck").experiment, faults=("kill", "pause")))
"""Under each of two faults it is another experiment."""


@pytest.fixture
def measure(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Command:
    """The command, where `one` is a measurement that needs no cluster, and all else is as it is."""
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))

    def get(_: object = None, system: str = "konsul") -> Path:
        """What it takes to start nodes, but no toxiproxy-server."""
        return find_system(system).fetch(lambda _: None) or Path()

    monkeypatch.setattr(measuring, "get_toxiproxy", get)
    monkeypatch.setattr(figures, "console", lambda stderr=False: Console(width=80, stderr=stderr))
    known = {"one": measured("one"), "stopped": measured("stopped", stopped), "struck": struck}
    known["untold"] = replace(struck, name="untold", read=lambda _: [Series("", "ms", [])])
    monkeypatch.setattr(measuring, "find", lambda name: known.get(name) or find(name))

    def run(arguments: str) -> Result:
        return CliRunner().invoke(cli, ["measure", *arguments.split()])

    return run


def stopped(setting: Setting) -> Generator[float, None, None]:
    """Somebody presses Ctrl-C in the second trial."""
    yield 7.25
    raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        ("wirtes", "there is no measurement wirtes; there are writes"),
        ("--system ectd --system konsul", "there is no system 'ectd'; there are konsul"),
        ("--system etcd@/nowhere --system konsul", "there is no program /nowhere"),
        ("--profile tihgt --profile tight", "there is no profile tihgt; there are default"),
        ("--fault kil", "there is no fault kil; there are kill"),
    ],
)
def test_what_there_is_not_is_told_in_a_sentence_and_the_rest_is_measured(
    measure: Command, wrong: str, words: str
) -> None:
    done = measure(f"one {wrong}")
    assert done.exit_code == 2
    assert words in done.stderr
    assert "3  1.00  2.00  2.00" in done.stdout


def test_an_unknown_fault_does_not_stand_for_all(measure: Command) -> None:
    assert "3  1.00  2.00  2.00" in measure("struck").stdout
    done = measure("struck --fault kil")
    assert (done.exit_code, "struck" in done.stdout) == (2, False)


def test_no_trials_are_refused_in_a_sentence(measure: Command) -> None:
    done = measure("one --trials 0")
    assert (done.exit_code, done.stdout) == (2, "")
    assert "0 is no number of trials; write 1 or more" in done.stderr


def test_who_interrupts_is_told_what_there_is(measure: Command, tmp_path: Path) -> None:
    done = measure("stopped")
    assert done.exit_code == 130
    assert "7.25" in done.stdout
    (page,) = tmp_path.glob("measured-*.html")
    assert "7.25" in page.read_text()


def test_what_a_system_never_tells_is_said_once_and_has_no_rows(measure: Command) -> None:
    done = measure("one untold")
    assert "not known: untold of konsul\n" in done.stdout
    assert not re.search("^untold", done.stdout, re.MULTILINE)
    assert measure("untold").stdout.startswith("not known: untold of konsul\n")


def test_json_has_every_value_and_the_machine(measure: Command) -> None:
    done = measure("one --system konsul --trials 3 --json")
    found = json.loads(done.stdout)
    assert found["rows"] == [
        {
            "measurement": "one",
            "fault": "",
            "system": "konsul",
            "profile": "default",
            "name": "",
            "unit": "ms",
            "n": 3,
            "p50": 1.0,
            "p99": 2.0,
            "max": 2.0,
            "aims": [],
            "values": [1.0, 2.0, 1.0],
        }
    ]
    assert {"cores", "load", "Python"} <= set(found["machine"])


def test_the_table_says_whether_aims_are_met_and_stays_in_80_columns() -> None:
    rows = [
        Row(Subject("throughput", system="konsul"), Series("", "1/s", [1499.0]), [Aim("p50", ">=", 1500)]),
        Row(Subject("heal", "blackhole", "konsul"), Series("", "ms", [99.99]), [Aim("p99", "<", 100)]),
        Row(Subject("election", "blackhole", "etcd"), Series("", "ms", []), [Aim("p99", "<", 100)]),
    ]
    out = Console(width=80, record=True)
    out.print(figures.table_of(rows))
    lines = [line.rstrip() for line in out.export_text().splitlines()]
    assert max(map(len, lines)) <= 80
    missed, met, unknown = (line for line in lines if re.match("throughput|heal|election", line))
    assert "1499  missed p50" in missed
    assert "99.99  met p99 < 100 ms" in met
    assert unknown.split()[-4:] == ["0", "-", "-", "-"]


@pytest.mark.parametrize("values", [[1.0], [0.0, 0.0], [-1.0, 5.0], [1.0, 1e6], HUNDRED * 50])
def test_a_picture_of_values_has_a_dot_for_each_or_for_many(values: list[float]) -> None:
    rows = [Row(Subject("one"), Series("a", "ms", values)), Row(Subject("one"), Series("b", "ms", []))]
    drawn = ET.fromstring(distributions.svg(rows, ["a <&>", "b"]))
    dots = [float(dot.get("cx", "nan")) for dot in drawn.iter("{http://www.w3.org/2000/svg}circle")]
    assert len(dots) == min(len(values), distributions.MOST)
    assert all(0 <= x <= distributions.WIDE for x in dots)


def test_judging_is_measured_without_a_cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))
    for name in ("LONG", "MANY", "HARD"):
        monkeypatch.setattr(judging, name, Shape(50, 3, 0.1))
    for name in ("ETCD_HISTORIES", "HARD_HISTORIES", "SEEDS"):
        monkeypatch.setattr(judging, name, 2)
    monkeypatch.setattr(measuring, "get_toxiproxy", lambda *_: pytest.fail("nobody asked for it"))
    done = CliRunner().invoke(cli, ["measure", "judging", "--trials", "2", "--json"])
    assert done.exit_code == 0, done.output
    series = {one["name"]: one for one in json.loads(done.stdout)["rows"]}
    assert [aim["met"] for one in series.values() for aim in one["aims"]] == [True, True]
    hard = [one["n"] for name, one in series.items() if name.startswith("20 clients")]
    assert (sum(hard), series["the same, judged"]["n"]) == (4, 4)


def test_every_measurement_says_between_which_instants() -> None:
    for measurement in measurements().values():
        assert ":" in measurement.about or measurement.about.startswith("From "), measurement.name


def test_an_unknown_measurement_is_told_which_there_are() -> None:
    with pytest.raises(UserError, match=r"no measurement wirtes; there are writes, reads"):
        find("wirtes")
