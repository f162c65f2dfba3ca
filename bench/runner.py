"""One run, its phases from top to bottom: open, play, collect, check, store, report.

Whose fault a failure is, `bench.outcome` tells. What keeps one run from being played, such as a node that does not
start or a system's class that raises, makes it UNKNOWN, so that the others go on. Only what would end those too is
raised.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from bench import judging, store, telling, words
from bench.case import Case
from bench.cluster import Cluster, PromiseBrokenError
from bench.evidence import STORY_OVER
from bench.landmarks import Turn
from bench.limits import LimitReachedError, time_limit
from bench.manifest import Manifest, RunKind
from bench.mistakes import line_of, shown
from bench.outcome import OUTCOME, Story, broken, excused, outcome_of, unplayed
from bench.player import Player
from bench.scenarios.registry import LIMIT_S, Scenario
from bench.store import Findings, Recording
from bench.systems import OURS, find_system
from bench.verdict import Finding, Fingerprint, Sight, Verdict, combined, first_broken
from bench.workload import needs_of
from bench.worlds import C, World
from faults.room import FULL
from faults.signals import heeded

SERVED = "with every fault over all nodes agree, and clients are served"
"""What a case promises."""
AROUND_S = 120.0
"""How long a cluster may take to start, and how long to end."""
PATIENCE = 3
"""A case may take this many times its length, and a scenario's limit besides: real processes take their time."""


@dataclass(frozen=True)
class Run:
    """What came of a run; the rest is in its folder."""

    name: str
    folder: Path
    findings: tuple[Finding, ...]
    seconds: float
    digest: str | None
    """A digest of everything that happened, if the run can be repeated to the byte."""
    unreported: str = ""
    """Why it has no report, in a sentence; empty if it has one."""

    @property
    def verdict(self) -> Verdict:
        return combined(self.findings)

    @property
    def fingerprint(self) -> Fingerprint | None:
        """That of the first promise that was found broken, if one was."""
        broken = first_broken(self.findings)
        return None if broken is None else broken.fingerprint

    @property
    def case_file(self) -> Path:
        """The case that the run played, if it played one."""
        return self.folder / store.CASE

    @property
    def again(self) -> str:
        """The command that repeats it; empty if none does."""
        return next(telling.again(store.read(self.folder)), "")

    def explain(self) -> str:
        """The findings, what happened when, and the end of the log: what a reader needs before opening the folder."""
        return telling.explain(store.read(self.folder))


def run_scenario(
    scenario: Scenario,
    *,
    runs: Path,
    world: World[C],
    nodes: int | None = None,
    profile: str = "low-latency",
    seed: int = 0,
    system: str = OURS,
    flaw: str | None = None,
    limit_s: float | None = None,
    on_failure: Callable[[C, Finding], None] | None = None,
) -> Run:
    """Play `scenario` on a cluster of its own in `world`, and judge what came of it. If the story goes wrong,
    `on_failure` is called with the cluster still up and what was found. Raises what would end every run."""
    plan = scenario.plan(nodes, profile=profile, seed=seed, system=system, flaw=flaw)
    traces = find_system(system).can("traces")
    sight = Sight.CORE if traces is None else Sight.OUTSIDE
    checks = judging.of_a_scenario(scenario.checks, sight)
    unseen = [
        Finding(judging.name_of(one), Verdict.SKIPPED, str(traces)) for one in scenario.checks if one not in checks
    ]
    allowed_s = scenario.limit_s if limit_s is None else limit_s
    opened = (lambda cluster: cluster) if scenario.starts_nodes else (lambda cluster: cluster.opened())
    story = Story[C](scenario.promise, opened, scenario.play, allowed_s, checks)
    with store.Recording(
        runs,
        Manifest(
            kind=RunKind.SCENARIO,
            name=scenario.name,
            file=str(scenario.file.absolute()) if scenario.file else None,
            world=world.name,
            plan=plan,
            profile=profile,
            nodes=nodes,
            limit_s=limit_s,
            checks=tuple(map(judging.name_of, checks)),
            sight=sight,
        ),
    ) as recording:
        cluster = world.cluster(plan, recording)
        if cannot := _cannot(cluster, (*scenario.needs, *_flawed(flaw))):
            return _skipped(recording, cannot)
        done = _run(story, cluster, world, recording, told=unseen, on_failure=on_failure)
    return _reported(done)


def run_case(
    case: Case,
    *,
    runs: Path,
    world: World[Any],
    name: str = "case",
    file: Path | None = None,
    kind: RunKind = RunKind.CASE,
    leave_out: bool = False,
    sight: Sight = Sight.CORE,
    turns: Sequence[Turn] = (),
) -> Run:
    """Play `case` on a cluster of its own in `world`, and judge what came of it. With `leave_out`, faults that cannot
    be played there are left out, and findings list them. `turns` are what the story goes by, if not by the clock alone
    (`bench.landmarks`). A system that writes no traces is judged from outside, whatever `sight` is. Raises what would
    end every run."""
    if find_system(case.system).can("traces") is not None:
        sight = Sight.OUTSIDE
    checks = judging.of_a_case(sight)
    with store.Recording(
        runs,
        Manifest(
            kind=kind,
            name=name,
            file=str(file.absolute()) if file else None,
            world=world.name,
            plan=case.plan,
            checks=tuple(map(judging.name_of, checks)),
            sight=sight,
        ),
    ) as recording:
        cluster = world.cluster(case.plan, recording)
        cannot = _cannot(cluster, case.needs)
        must = _cannot(cluster, (*_flawed(case.flaw), *needs_of(case.workload, retries=case.retries)))
        if must or (cannot and not leave_out):
            recording.plays(case)
            return _skipped(recording, must | cannot)
        played = case.without(frozenset(cannot))
        left_out = [_left_out(case, need, reason) for need, reason in cannot.items()]
        recording.plays(played, ["; ".join([finding.reason, *finding.details]) for finding in left_out])
        story = Story[Any](
            SERVED,
            lambda cluster: cluster.opened(),
            lambda cluster: Player(cluster, played, turns).play(),
            LIMIT_S + PATIENCE * case.schedule.length_s,
            checks,
            has_author=False,
        )
        done = _run(story, cluster, world, recording, told=left_out)
    return _reported(done)


def _run(
    story: Story[C],
    cluster: C,
    world: World[C],
    recording: Recording,
    *,
    told: Iterable[Finding] = (),
    on_failure: Callable[[C, Finding], None] | None = None,
) -> Run:
    def judged(finding: Finding) -> Run:
        recording.over()
        digest = world.collect(cluster, recording)
        evidence = recording.evidence()
        # Of a story that could not be told to its end there is nothing to judge.
        checks = story.checks if finding.verdict is not Verdict.SKIPPED else ()
        found = tuple(judging.judge(check, evidence) for check in checks)
        return _stored(recording, Findings(told=(*told, excused(finding, evidence)), judged=found), digest)

    try:
        with heeded():
            finding = _played(story, cluster, on_failure)
    except KeyboardInterrupt:
        judged(Finding(OUTCOME, Verdict.UNKNOWN, "interrupted"))
        raise
    return judged(finding)


def _played(story: Story[C], cluster: C, on_failure: Callable[[C, Finding], None] | None) -> Finding:
    """Nothing of the cluster runs any more when this returns. Raises only what would end every other run too."""
    finding: Finding | None = None
    try:
        with ExitStack() as ending, ExitStack() as exits:
            with time_limit(AROUND_S):
                exits.enter_context(story.opened(cluster))
            # It is called first when the cluster ends.
            exits.callback(lambda: ending.enter_context(time_limit(AROUND_S)))
            finding = outcome_of(story, cluster)
            cluster.note(STORY_OVER)
            if finding.verdict in (Verdict.INVALID, Verdict.UNKNOWN) and on_failure is not None:
                on_failure(cluster, finding)
            return finding
    except PromiseBrokenError as last:
        # What a node does when the story is over, after it has failed, says less than how it failed.
        return broken(cluster, cluster.broken or last)
    except KeyboardInterrupt:
        raise
    except LimitReachedError as error:
        phase = "start" if finding is None else "end"
        words = f"{line_of(error)} the cluster did not {phase} within {AROUND_S:g} s".strip()
        return _unless_invalid(finding, Finding(OUTCOME, Verdict.UNKNOWN, words, cluster.now_s, shown(error)))
    except BaseException as error:
        if isinstance(error, OSError) and error.errno in FULL:
            raise
        return _unless_invalid(finding, unplayed(cluster, error))


def _unless_invalid(found: Finding | None, later: Finding) -> Finding:
    """What went wrong after a violation was found does not hide it."""
    return found if found is not None and found.verdict is Verdict.INVALID else later


def _cannot(cluster: Cluster, needs: Iterable[str]) -> dict[str, str]:
    """Which of these needs the cluster cannot meet, and why."""
    return {need: reason for need in needs if (reason := cluster.can(need)) is not None}


def _flawed(flaw: str | None) -> tuple[str, ...]:
    """What a plan with this flaw needs."""
    return () if flaw is None else ("flaws",)


def _left_out(case: Case, need: str, reason: str) -> Finding:
    faults = [f"left out: {words.planned(fault)}" for fault in case.schedule.faults if need in fault.needs]
    return Finding(f"without {need}", Verdict.SKIPPED, reason, details=tuple(faults))


def _skipped(recording: Recording, cannot: dict[str, str]) -> Run:
    reasons = [Finding(need, Verdict.SKIPPED, reason) for need, reason in cannot.items()]
    return _stored(recording, Findings(told=tuple(reasons)), None)


def _reported(done: Run) -> Run:
    """With a page of it in its folder, now that nobody writes there any more."""
    # Only now: it takes a moment to import, for which no cluster should wait.
    from bench.report.leaving import leave

    return replace(done, unreported=leave(done.folder))


def _stored(recording: Recording, findings: Findings, digest: str | None) -> Run:
    recording.finish(findings, digest)
    manifest = recording.manifest
    return Run(manifest.name, recording.folder, findings.all, manifest.seconds or 0.0, digest)
