"""What is left of a case that fails on real processes, which fail or not as chance has it."""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Iterable
from itertools import islice
from pathlib import Path

import msgspec
import pytest

from bench.case import Case
from bench.runner import Run
from bench.schedule import Clients, Crash, Cut, Noise, Pause, Schedule
from bench.search.live import LiveViolation, Way, ahead, enough, hurry_ahead, shrink_live
from bench.search.replay import Tally
from bench.search.shrink import Shrunk
from bench.search.trial import Violation
from bench.verdict import Finding, Fingerprint, Sight, Verdict
from faults.errors import UserError

NODES = ("n1", "n2", "n3")
PROMISE = Fingerprint("promise")
FAULTS = (
    Clients(at_s=0, for_s=1, number=1),
    Cut(at_s=0, for_s=1, sources=("n1",)),
    Pause(at_s=1, for_s=1, node="leader"),
    Crash(at_s=2, for_s=0, node="leader"),
)
LARGE = Case(schedule=Schedule(nodes=NODES, members=NODES, length_s=2, faults=FAULTS))


def having(*faults: object) -> Case:
    schedule = msgspec.structs.replace(LARGE.schedule, faults=tuple(fault for fault in FAULTS if fault in faults))
    return msgspec.structs.replace(LARGE, schedule=schedule)


def run(broken: str = "", verdict: Verdict = Verdict.INVALID) -> Run:
    finding = Finding(broken, verdict, "as it is") if broken else Finding("promise", Verdict.VALID, "kept")
    return Run("", Path(), (finding,), 1.0, None)


class Processes:
    """In their place: plays what `broken` says of each case, and remembers how often it was asked."""

    def __init__(self, broken: Callable[[Case], Iterable[Run]]) -> None:
        self.broken = broken
        self.played: list[Case] = []

    def __call__(self, case: Case, tries: int) -> Generator[Run, None, None]:
        for _, done in zip(range(tries), self.broken(case), strict=False):
            self.played.append(case)
            yield done


def always(*needed: object) -> Callable[[Case], Iterable[Run]]:
    """Whoever has these faults breaks the promise each time."""
    return lambda case: [run("promise" if set(needed) <= set(case.schedule.faults) else "")] * 100


def end_of(way: Way, processes: Processes) -> tuple[Shrunk, LiveViolation]:
    *_, last = shrink_live(way, processes)
    assert isinstance(last.violation, LiveViolation)
    return last, last.violation


@pytest.mark.parametrize(("convicted", "tries", "more"), [(4, 4, 2), (5, 10, 6), (1, 10, 37)])
def test_the_surer_a_case_fails_the_fewer_tries_a_smaller_one_gets(convicted: int, tries: int, more: int) -> None:
    assert enough(convicted, tries) == more


def test_processes_follow_virtual_time_as_far_as_they_fail_too() -> None:
    _, _, pause, crash = FAULTS
    way = Way(PROMISE, (LARGE, having(pause, crash), having(pause), having()))
    last, _ = end_of(way, Processes(always(pause)))
    assert (last.minimal, last.case.schedule.faults) == (True, (pause,))


def test_without_a_way_they_leave_out_by_themselves_what_has_no_part_in_it() -> None:
    cut, crash = FAULTS[1], FAULTS[3]
    last, small = end_of(Way(None, (LARGE,)), Processes(always(cut, crash)))
    assert (last.minimal, last.case.schedule.faults) == (True, (cut, crash))
    assert (small.convicted, small.tries, small.fingerprint) == (4, 4, PROMISE)


def test_a_try_that_has_broken_another_promise_too_counts_all_the_same() -> None:
    """A lost write is sometimes read back, sometimes missed by a client before, and sometimes both."""
    crash = FAULTS[3]
    both = Run("", Path(), (*run("another").findings, *run("promise").findings), 1.0, None)
    _, small = end_of(Way(PROMISE, (having(crash),)), Processes(lambda case: [both, run("another")] * 50))
    assert (small.convicted, small.tries, small.fingerprint) == (4, 7, PROMISE)


def test_a_smaller_case_is_given_up_after_as_many_tries_as_the_first_asks_for() -> None:
    crash = FAULTS[3]
    half = [run(), run("promise")] * 50
    processes = Processes(lambda case: half if case == having(crash) else [run()] * 100)
    _, small = end_of(Way(PROMISE, (having(crash),)), processes)
    assert (small.convicted, small.tries) == (4, 8)
    assert processes.played.count(having()) == enough(4, 8)


def test_a_smaller_case_that_failed_once_is_counted_before_it_is_told_of() -> None:
    pause, crash = FAULTS[2:]
    once = iter([run("promise")])

    def broken(case: Case) -> Iterable[Run]:
        if case == having(crash):
            return [*once, *[run()] * 100]
        return [run("promise" if case == having(pause, crash) else "")] * 100

    _, small = end_of(Way(PROMISE, (having(pause, crash),)), Processes(broken))
    assert (small.case, small.convicted, small.tries) == (having(crash), 0, 10)
    assert "0 of 10 tries" in small.sure


def test_who_is_in_a_hurry_tries_each_smaller_case_once_and_tells_which_way_it_went() -> None:
    cut, crash = FAULTS[1], FAULTS[3]
    processes, ways = Processes(always(cut, crash)), list[Way]()

    def gone() -> Generator[Shrunk, None, None]:
        ways.append((yield from hurry_ahead(Way(None, (LARGE,)), processes, until_s=math.inf)))

    assert list(gone())
    (way,) = ways
    assert (way.broke, way.cases[0], way.cases[-1].schedule.faults) == (PROMISE, LARGE, (cut, crash))
    assert len(processes.played) == len(set(processes.played)) == way.tries + 1


def test_who_is_in_a_hurry_does_not_play_again_what_a_run_has_just_shown() -> None:
    processes = Processes(always(FAULTS[3]))
    shown = Violation(LARGE, Finding("promise", Verdict.INVALID, "as it is"), "")
    steps = list(hurry_ahead(Way(PROMISE, (LARGE,)), processes, math.inf, shown))
    assert LARGE not in processes.played
    assert all(isinstance(step.violation, LiveViolation) for step in steps)
    assert steps[-1].case.schedule.faults == (FAULTS[3],)


def test_when_the_time_is_up_nothing_smaller_is_looked_for_and_the_last_is_counted() -> None:
    steps = list(shrink_live(Way(PROMISE, (LARGE,)), Processes(always(FAULTS[1])), until_s=0.0))
    counted = [(step.case, step.violation.convicted) for step in steps if isinstance(step.violation, LiveViolation)]
    assert counted == [(LARGE, 1), (LARGE, 2), (LARGE, 3), (LARGE, 4)]


def test_another_promise_is_another_bug() -> None:
    with pytest.raises(UserError, match="in 10 tries real processes did not break promise"):
        end_of(Way(PROMISE, (LARGE,)), Processes(lambda _: [run("another")] * 100))


def test_tries_that_break_another_promise_do_not_make_a_case_surer() -> None:
    steps = shrink_live(Way(PROMISE, (LARGE,)), Processes(lambda _: [run("another"), run("promise")] * 50))
    found = [step.violation for step in islice(steps, 7)]
    counted = [(one.convicted, one.tries) for one in found if isinstance(one, LiveViolation)]
    assert counted == [(1, 2), (1, 3), (2, 4), (2, 5), (3, 6), (3, 7), (4, 8)]


def test_virtual_time_goes_ahead_with_what_real_processes_can_play() -> None:
    noise = Noise(at_s=0, for_s=1, loss=0.1)
    schedule = Schedule(nodes=("n1",), members=("n1",), length_s=2, faults=(noise, FAULTS[3]))
    case = Case(schedule=schedule, flaw="forget_vote")
    way = ahead(case, None, Sight.TRACES)
    assert way.broke == Fingerprint("traces_follow_raft", "votes_last")
    assert (way.cases[0].schedule.faults, way.cases[-1].schedule.length_s) == (FAULTS[3:], 1.0)
    assert ahead(case, PROMISE, Sight.TRACES) == Way(PROMISE, way.cases[:1])


def test_a_try_that_tells_nothing_does_not_count_and_says_why() -> None:
    tally = Tally()
    tally.add(run("no room", Verdict.UNKNOWN))
    assert (tally.verdict, "once not judged: as it is" in str(tally)) == (Verdict.UNKNOWN, True)
    tally.add(run())
    assert (tally.verdict, "0 of 1 tries" in str(tally)) == (Verdict.VALID, True)
    tally.add(run("promise"))
    assert (tally.verdict, "1 of 2 tries" in str(tally)) == (Verdict.INVALID, True)
