"""A pytest test of the model as data, and the function that runs it through the plugin."""

import contextlib
import itertools
import warnings
from collections.abc import Callable, Iterator
from dataclasses import replace
from enum import StrEnum, auto
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from bench.api import CheckResult, Cluster, Rate, Settings, Verdict, WaitTimeoutError
from bench.core.timeline import Signalled
from bench.core.user_code.timeouts import time_limit
from bench.core.verdict import combined
from bench.core.workload import OpGenerator
from bench.pytest_plugin import reporting, runs
from bench.pytest_plugin.options import OPTIONS, read
from bench.runs import checking, runner, store
from bench.runs.checking import CRASHED
from bench.runs.outcomes import TIME_LIMIT
from bench.runs.result import Run
from bench.runs.specs import RunSpec
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import Cut, Delay, FailedFsync, Kill, Pause, Shutdown, SlowDisk
from tests.model.backend import TEST_PREFIX, ModelBackend, in_place_of_processes
from tests.model.system import Design, Shape, UnavailableError, Version

KEY = "price"
FREEZE_S = 30.0
LIMIT_S = 120.0
"""The limit on one experiment, in real seconds."""
OTHER_FIELDS = {
    "members": 'members = { path = "/members" }',
    "forgets_after": "forgets_after = 0.3",
    "by_design": 'by_design = "nothing-else"',
    "removed_nodes": 'removed_nodes = "keep-running"',
    "persisted_terms": 'persisted_terms = "all"',
    "expected": 'expected = [{ exit = 7 }, { outage = "any", fault = "clock_jump" }]',
    "snapshot": 'snapshot = { path = "/snapshot", method = "POST" }',
    "leave": 'leave = { path = "/leave", method = "POST" }',
}
"""The optional lines of a system config that are the same for all shapes.

No entry of `expected` applies to the model.
"""
FIELDS = ("leader", "term", "served_by", *OTHER_FIELDS)


class FaultKind(StrEnum):
    ISOLATE = auto()
    KILL = auto()
    SHUT_DOWN = auto()
    PAUSE = auto()
    DELAY = auto()
    """The node's links are slower than any timeout."""
    FAIL_FSYNC = auto()
    SIGKILL = auto()
    SIGSTOP = auto()
    """The user sends these two signals without the bench."""


class Step(NamedTuple):
    """A fault of one node. n1 leads at first."""

    kind: FaultKind
    node: str
    deadlines: float = 2.0
    """How long the test waits after the fault has begun."""
    heals: bool = True
    """False leaves the fault to the recovery phase."""


class OtherClient(StrEnum):
    """A client whose requests are not in the history."""

    READS = auto()
    WRITES_OWN_KEY = auto()
    WRITES_SHARED_KEY = auto()


class Noise(NamedTuple):
    """The properties of a test that should not matter for its result."""

    other_clients: frozenset[OtherClient] = frozenset()
    client_timeout_s: float = 8.0
    clients: int = 0
    requests_per_deadline: float = 5.0
    """The rate of each background client."""
    timeout_scale: float = 0.2
    has_slow_follower: bool = False
    machine_freezes: bool = False
    is_shared: bool = False
    """Whether the fixture is `shared_cluster`."""
    diagnose: bool = False
    """Whether to continue after a failure, as with --cluster-diagnose.

    Its further steps after a failed recovery take five times as long.
    """


class Experiment(NamedTuple):
    design: Design
    steps: tuple[Step, ...]
    noise: Noise = Noise()
    sends_requests: bool = True
    """Whether the test writes a key at its start, and writes and reads it during each fault."""
    script: Callable[[Cluster], None] | None = None
    """Further actions of the test, after its steps."""


class Result(NamedTuple):
    is_green: bool
    """Whether pytest reports that the test has passed, with `skip_inconclusive=False`: UNKNOWN detects no bug."""
    results: tuple[CheckResult, ...]
    effects: set[str]
    """See `System.effects`."""
    has_misbehaved: bool
    had_rivals_in_outage: bool

    @property
    def is_reported(self) -> bool:
        """Whether the test has failed. For an outage that the bench could not safely probe, UNKNOWN is enough."""
        return not self.is_green or (self.had_rivals_in_outage and self.verdict is Verdict.UNKNOWN)

    @property
    def verdict(self) -> Verdict:
        return combined(self.results)

    def __str__(self) -> str:
        lines = (f"{result.verdict} {result.check}: {result.reason}" for result in self.results)
        return "\n".join([f"ground truth: {sorted(self.effects) or 'no effect'}", *lines])


RunExperiment = Callable[[Experiment], Result]


def run_experiment(experiment: Experiment, item: pytest.Item, folder: Path) -> Result:
    """Run the experiment as the plugin would run the test `item`, with its files in `folder`."""
    design = experiment.design
    noise = experiment.noise
    owner = item.getparent(pytest.Module) if noise.is_shared else item
    assert owner is not None
    settings = Settings(client_timeout_s=noise.client_timeout_s, timeout_scale=noise.timeout_scale)
    system = write_config(design, folder)
    is_green = False
    with _model_in_plugin(experiment, item.config, folder) as finished, contextlib.suppress(pytest.fail.Exception):
        run_class: Any = runs.SharedClusterRun if noise.is_shared else runs.ClusterRun
        run = run_class(owner, system=system, seed=0, nodes=design.nodes, settings=settings, skip_inconclusive=False)
        with run.started():
            run.before_test(item)
            error = _Test(experiment, run.cluster).run()
            with contextlib.suppress(pytest.fail.Exception):
                run.after_test(item, error)
                is_green = error is None
            run.item_in_teardown = item
    assert isinstance(run.cluster.backend, ModelBackend)
    truth = run.cluster.backend.system
    (stored,) = finished
    store.remove(stored.folder)
    errors = [result for result in stored.results if result.rule in (CRASHED, TIME_LIMIT)]
    assert not errors, "an error of the bench must not count as the detection of a bug"
    return Result(is_green, stored.results, truth.effects, truth.has_misbehaved, truth.had_rivals_in_outage)


@contextlib.contextmanager
def _model_in_plugin(experiment: Experiment, config: pytest.Config, folder: Path) -> Iterator[list[Run]]:
    """Make the plugin start the model in place of processes, and yield its runs in place of their reports."""

    def open_run(spec: RunSpec, *arguments: Any) -> contextlib.AbstractContextManager[runner.Session]:
        return runner.open_run(replace(spec, diagnose=experiment.noise.diagnose, announce=None), *arguments)

    finished: list[Run] = []
    model = in_place_of_processes(partial(ModelBackend, experiment.design))
    with model, pytest.MonkeyPatch.context() as patch, warnings.catch_warnings(action="ignore"):
        patch.setitem(config.stash, OPTIONS, read(config)._replace(runs=folder))  # type: ignore[arg-type]
        patch.setattr(runs, "open_run", open_run)
        patch.setattr(runs, "fetch", lambda *_: None)
        patch.setattr(runs, "report_or_discard", lambda _, run, **__: finished.append(run))
        patch.setattr(reporting, "attach", lambda *_, **__: None)
        # One limit for the whole run saves the threads of its phases and checks.
        patch.setattr(runner, "time_limit", contextlib.nullcontext)
        patch.setattr(checking, "time_limits", lambda _: contextlib.nullcontext(contextlib.nullcontext))
        with time_limit(LIMIT_S):
            yield finished


def write_config(design: Design, folder: Path) -> Path:
    lines = ['command = "model {client} {peer}"', design.config_line]
    if design.shape is not Shape.NO_DATA:
        lines += ['put = { path = "/kv/{key}", body = "{value}" }', 'get = { path = "/kv/{key}" }']
    if "leader" in design.fields:
        path = "/leader/{key}" if design.shape is Shape.SHARDED else "/leader"
        term = ', term = "term"' if "term" in design.fields else ""
        lines.append(f'leader = {{ path = "{path}", name = "name"{term} }}')
    if "served_by" in design.fields:
        served_by = "all" if design.shape in (Shape.FORWARDING, Shape.LEADERLESS) else "leader"
        lines.append(f'served_by = "{served_by}"')
    lines += [line for name, line in OTHER_FIELDS.items() if name in design.fields]
    if not design.can_restart:
        lines.append('unsupported = ["restart"]')
    file = folder / "model.toml"
    file.write_text("\n".join(lines))
    return file


class _Test:
    """The body of an experiment's test. It asserts nothing, so only the bench can make it fail."""

    def __init__(self, experiment: Experiment, cluster: Cluster) -> None:
        assert isinstance(cluster.backend, ModelBackend)
        self._experiment = experiment
        self._noise = experiment.noise
        self._cluster = cluster
        self._backend = cluster.backend
        self._has_data = experiment.design.shape is not Shape.NO_DATA
        self._sends_requests = self._has_data and experiment.sends_requests
        self._deadline_s = cluster.plan.settings.deadline_s
        self._values = (f"{TEST_PREFIX}{number}" for number in itertools.count())

    def run(self) -> WaitTimeoutError | None:
        """Run the test, and return its error, if any."""
        cluster = self._cluster
        noise = self._noise
        try:
            if self._sends_requests:
                cluster.put(KEY, next(self._values))
            if noise.has_slow_follower:
                cluster.begin(SlowDisk(cluster.nodes[-1], 200))
            if self._has_data and noise.clients:
                rate = Rate(rate_per_s=noise.requests_per_deadline / self._deadline_s)
                cluster.start_clients([self._client(number) for number in range(noise.clients)], rate=rate)
            for step in self._experiment.steps:
                self._take(step)
            if self._experiment.script:
                self._experiment.script(cluster)
        except WaitTimeoutError as error:
            return error
        finally:
            self._backend.system.is_in_test = False
        return None

    def _client(self, number: int) -> OpGenerator:
        while True:
            yield Put(f"key-{number}", next(self._values))
            self._backend.system.is_under_load = True
            yield Get(f"key-{number}", Freshness.LINEARIZABLE)

    def _take(self, step: Step) -> None:
        cluster = self._cluster
        for client in sorted(self._noise.other_clients):
            self._run_other_client(client, step.node)
        self._begin(step)
        seconds = step.deadlines * self._deadline_s
        cluster.wait(0.15 * seconds)
        if self._sends_requests:
            cluster.send(cluster.others(step.node)[0], Put(KEY, next(self._values)))
        cluster.wait(0.4 * seconds)
        if self._sends_requests:
            cluster.send(step.node, Get(KEY, Freshness.LINEARIZABLE))
        if self._noise.machine_freezes:
            self._backend.freeze(FREEZE_S)
        cluster.wait(0.45 * seconds)
        if step.heals:
            cluster.heal(step.node)

    def _begin(self, step: Step) -> None:
        cluster = self._cluster
        node = step.node
        match step.kind:
            case FaultKind.ISOLATE:
                cluster.begin(Cut(sources=(node,)))
            case FaultKind.DELAY:
                cluster.begin(Delay(sources=(node,), latency_ms=round(1000 * self._deadline_s)))
            case _ if not cluster.is_running(node):
                pass
            case FaultKind.KILL:
                cluster.kill(node)
            case FaultKind.SHUT_DOWN:
                cluster.begin(Shutdown(node))
            case FaultKind.PAUSE:
                cluster.pause(node)
            case FaultKind.FAIL_FSYNC:
                cluster.begin(FailedFsync(node))
            case FaultKind.SIGKILL | FaultKind.SIGSTOP:
                cluster.timeline.record(Signalled(cluster.now_s, node, step.kind.name))
                fault = Kill(node) if step.kind is FaultKind.SIGKILL else Pause(node)
                cluster.injector.adopt(fault, cluster.now_s)

    def _run_other_client(self, client: OtherClient, node: str) -> None:
        system = self._backend.system
        self._cluster.client_address(node)
        if client is OtherClient.WRITES_SHARED_KEY:
            self._cluster.share_keys("own")
        if client is not OtherClient.READS and system.nodes[node].runs:
            with contextlib.suppress(UnavailableError):
                system.write(node, "own", Version("other"))
