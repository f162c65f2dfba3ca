"""The answer "fixed" against the ground truth of the model, for steps that wait only for recorded seconds."""

from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from bench import SKIP
from bench.core.case import Case, Settings
from bench.core.operations import Access, Invoke
from bench.core.steps import AwaitDeadline, Heal, Inject, Send, StartClients, Step, Steps, Wait
from bench.replays.case_attempts import CaseAttempts
from bench.replays.rates import with_rate, without_rate
from bench.replays.reproduction import Purpose, ReplayOutcome
from bench.replays.violations import stored_violation
from bench.runs.result import Run
from bench.runs.runner import run_case
from faults.kinds import Cut, FailedFsync, Kill
from tests.model.backend import LATENCY_S, ModelBackend, in_place_of_processes
from tests.model.experiment import write_config
from tests.model.strategies import LONG, sample
from tests.model.system import Bug, Design, Shape
from tests.unit.bench.pytest_plugin.sessions import PLUGIN
from tests.unit.bench.searches import bench

DESIGN = Design(Shape.FORWARDING, fields=frozenset({"leader"}))
LOAD = StartClients("keys", 2, 2)
ISOLATE = Inject(Cut(sources=("n3",)))
WRITE = Send("n1", Invoke("put", ("x", "1")), how="in the background")
READ = Send("n3", Invoke("get", ("x", "linearizable"), Access.LINEARIZABLE_READ))
STEPS: dict[Bug, tuple[Step, ...]] = {
    Bug.NEEDS_EVERY_NODE: (LOAD, Wait(0.5), ISOLATE, Wait(3.5), Heal()),
    Bug.STALE_READS: (ISOLATE, Wait(0.5), WRITE, Wait(0.2), READ),
    Bug.LOSES_WRITES: (WRITE, Wait(0.2), Inject(Kill("n3")), Wait(0.5)),
    Bug.SEGFAULTS: (Inject(FailedFsync("n3")), WRITE, Wait(0.2), Heal()),
}


class Timing(NamedTuple):
    timeout_scale: float = 0.2
    latency_s: float = LATENCY_S
    client_timeout_s: float = 8.0


AS_FOUND = Timing()
timings = st.builds(
    Timing,
    timeout_scale=st.sampled_from([0.4, 0.2, 0.3, 1.0]),
    latency_s=st.sampled_from([0.6, LATENCY_S, 0.1, 0.3]),
    client_timeout_s=st.sampled_from([8.0, 1.0, 60.0]),
)


def run_once(case: Case, bug: Bug | None, timing: Timing) -> Run:
    settings = Settings(timeout_scale=timing.timeout_scale, client_timeout_s=timing.client_timeout_s)
    runs = Path(case.system).parent
    with in_place_of_processes(partial(ModelBackend, DESIGN._replace(bug=bug))), pytest.MonkeyPatch.context() as patch:
        patch.setattr("tests.model.backend.LATENCY_S", timing.latency_s)
        return run_case(replace(case, settings=settings), runs=runs, backend="live")


def kept(bug: Bug, steps: tuple[Step, ...], folder: Path) -> Case:
    """Return the case of a failure that has recurred so often that one attempt can show its fix."""
    case = Case(system=str(write_config(DESIGN, folder)), workload="keys", body=Steps(steps=steps))
    run = run_once(case, bug, AS_FOUND)
    assert run.verdict.is_violation
    return with_rate(case.with_violation(stored_violation(run.decisive, run.coverage)), [run] * 99)


def answer(case: Case, bug: Bug | None, timing: Timing = AS_FOUND) -> ReplayOutcome:
    attempts = CaseAttempts(case, Purpose.PROOF)
    attempts.add(run_once(case, bug, timing))
    return attempts.reproduction.outcome


@pytest.mark.parametrize("scale", [1, pytest.param(LONG, marks=pytest.mark.long)])
@pytest.mark.parametrize("bug", STEPS)
def test_only_a_fix_gives_fixed_whatever_the_timing(bug: Bug, scale: int, tmp_path: Path) -> None:
    case = kept(bug, STEPS[bug], tmp_path)

    @sample(2, scale)
    @given(timings)
    def check(timing: Timing) -> None:
        assert answer(case, bug, timing) is not ReplayOutcome.FIXED

    check()
    assert answer(case, bug, Timing(timeout_scale=2 * AS_FOUND.timeout_scale)) is not ReplayOutcome.FIXED
    assert answer(case, None) is ReplayOutcome.FIXED


@pytest.mark.parametrize(
    ("bug", "steps", "timing"),
    [
        (Bug.NEEDS_EVERY_NODE, (LOAD, ISOLATE, AwaitDeadline(), Heal()), Timing(timeout_scale=0.4)),
        (Bug.NEEDS_EVERY_NODE, (LOAD, ISOLATE, Wait(12)), Timing(timeout_scale=2)),
        (Bug.LOSES_WRITES, (LOAD, Wait(0.6, writes=1), Inject(Kill("n3")), Wait(0.5)), Timing(0.4, latency_s=0.9)),
    ],
    ids=["the deadline", "the last faults", "writes"],
)
def test_a_wait_follows_the_timing(bug: Bug, steps: tuple[Step, ...], timing: Timing, tmp_path: Path) -> None:
    case = kept(bug, steps, tmp_path)
    assert answer(case, bug, timing) is ReplayOutcome.REPRODUCED
    assert answer(case, None, timing) is ReplayOutcome.FIXED


@pytest.mark.parametrize("file", ["", "case.json"])
def test_a_failed_run_that_passes_its_replay_is_inconclusive(
    file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.commands.common.cases.fetch_programs", lambda _: None)
    system = write_config(DESIGN, tmp_path)
    case = Case(system=str(system), workload="keys", body=Steps(steps=STEPS[Bug.LOSES_WRITES]))
    failed = run_once(case, Bug.LOSES_WRITES, AS_FOUND)
    with in_place_of_processes(partial(ModelBackend, DESIGN)):
        result = bench(tmp_path, f"replay '{failed.folder / file}' --system '{system}'")
    assert result.exit_code == SKIP, result.output


@pytest.mark.parametrize(
    ("bug", "is_measured", "status", "outcome"),
    [
        (Bug.STALE_READS, True, 1, "failed"),
        (None, True, 0, "passed"),
        (None, False, SKIP, "skipped"),
        (Bug.NEEDS_EVERY_NODE, True, 3, "failed"),
    ],
    ids=["reproduced", "fixed", "never measured", "another violation"],
)
def test_replay_a_case_file_and_its_generated_test_agree(
    bug: Bug | None,
    is_measured: bool,
    status: int,
    outcome: str,
    pytester: pytest.Pytester,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("bench.commands.common.cases.fetch_programs", lambda _: None)
    monkeypatch.setattr("bench.pytest_plugin.runs.fetch", lambda *_: None)
    folder = pytester.path
    case = kept(Bug.STALE_READS, (*STEPS[Bug.STALE_READS], LOAD, AwaitDeadline()), folder)
    case = case.with_timeout_scale(AS_FOUND.timeout_scale)
    (folder / "found.case.json").write_bytes((case if is_measured else without_rate(case)).to_json())
    pytester.makepyfile(test_finding=bench(folder, "show found.case.json --as-test").stdout)

    with in_place_of_processes(partial(ModelBackend, DESIGN._replace(bug=bug))):
        replayed = bench(folder, f"replay found.case.json --system '{case.system}'")
        tested = pytester.runpytest("--disable-plugin-autoload", *PLUGIN, f"--cluster-system={case.system}")

    assert replayed.exit_code == status, replayed.output
    tested.assert_outcomes(**{outcome: 2})
    assert ("fixed: " in replayed.output) is ("not seen: " in tested.stdout.str()) is (status == 0)
    assert "fixed: " not in tested.stdout.str()
    tested.stderr.fnmatch_lines(["test_finding.py::*: attempt 1*"])
