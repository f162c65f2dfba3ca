"""The steps with which `doctor --system` tests a system config on a new cluster."""

import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.backends.live.backend import LiveCluster
from bench.backends.live.log import LAST_LINES
from bench.backends.live.startup import await_formed
from bench.cluster.recovery.phase import RecoveryPhase
from bench.commands.doctor.checkup.data_folders import DataFolders, describe, shared_folder
from bench.commands.doctor.checkup.keys import KeyProbe
from bench.commands.doctor.checkup.logs import LogWatch
from bench.commands.doctor.checkup.results import StepError, StepResult
from bench.core.case import Case
from bench.core.checker import AnyCheck
from bench.core.coverage import Coverage
from bench.core.errors import DidNotStartError, UnsupportedError, WaitTimeoutError
from bench.core.operations import Access
from bench.core.status import NodeStatus, leader_among
from bench.core.steps import Restart, StartClients, Step, Steps, StopClients, Wait
from bench.core.text.phrases import without_middle
from bench.core.timeline import Record, Remark, UntrackedSyscall, select
from bench.core.verdict import CheckResult, Verdict, by_precedence, distinct_violations, first_violation, signature
from bench.replays.case_attempts import retry
from bench.replays.rates import with_rate
from bench.replays.violations import find_in, stored_violation
from bench.report.terminal import advice_of
from bench.runs import checking, store
from bench.runs.manifest import RunKind
from bench.runs.private_files import write_atomically
from bench.runs.result import Run
from bench.runs.runner import open_run, run_case
from bench.runs.specs import Requirements, spec_of
from bench.systems.config.system import ConfiguredSystem, Stage
from bench.systems.spec import SystemSpec
from bench.verdicts.checklist import function_rows, summarize
from bench.workloads import default_workload, supported_workloads
from bench.workloads.key_value.requests import Get, GetAll
from faults.errors import UserError
from faults.kinds import DiskLoss, Kill
from faults.nodes import NodeState
from faults.phrases import counted, listed

RUN_NAME = "doctor"
LOAD_WRITES = 30
"""The writes that the checkup's workload must complete: enough to send each kind of request several times."""
MAX_LOG_CHARS = 200
KEEP_DATA = 'make `command` keep all data of a node in {data}, if necessary with working_folder = "{data}"'
JOIN = "add an `init` action that joins them, or give each node its peers in `command`"
REPLAY_ATTEMPTS = 3
LOCAL_READ_S = 1.0
"""A read that takes longer while all other nodes are paused is waiting for them."""


class Replay(NamedTuple):
    """The result of repeating `doctor`'s writes and restarts on new clusters, to reproduce a violation."""

    run: Run
    """The last attempt, which stores the case."""
    reproduced: CheckResult | None
    others: list[tuple[CheckResult, Run]]
    """Each different violation, with an attempt that found it instead."""


class Checkup(NamedTuple):
    passed: bool
    folder: Path
    """The stored run, which has the nodes' whole log."""
    notes: list[str]
    """A warning for each syscall that the nodes used and that some faults cannot intercept, and for empty logs."""
    other: CheckResult | None
    """A violation that the run's checks have found, if the failed step found none. `replay` then refers to it."""
    replay: Replay | None
    replica_advice: str | None
    """The change that would let the bench read the followers' own copies, if it cannot do so."""


def check_up(
    system: SystemSpec,
    *,
    runs: Path,
    timeout_scale: float | None,
    on_progress: Callable[[str], None],
    on_result: Callable[[StepResult], None],
) -> Checkup:
    """Try a configured system step by step on a new cluster, until a step fails. No process is left running.

    `on_progress` gets a phrase for the step that is under way, and `on_result` the result of each step. The run is
    stored under `runs`. Raises UserError if the cluster cannot be created.
    """
    spec = spec_of(Requirements(name=RUN_NAME, timeout_scale=timeout_scale), RunKind.CHECKUP, system=system)
    # The steps start the nodes one stage at a time, and run the recovery phase themselves.
    spec = replace(spec, start="manual", has_recovery_phase=False)
    failure = None
    with open_run(spec, runs) as session:
        cluster = session.live_cluster()
        logs = LogWatch(cluster)
        steps = _Steps(cluster, spec.checks, on_progress)
        for result in steps.results():
            on_result(result)
            if result.state == "failed":
                failure = UserError(f"{result.step}: {result.summary}")
                break
        outcome = session.end_test(failure)
    notes = [f"{record.interface}: {record.effect}" for record in select(cluster.timeline, UntrackedSyscall)]
    notes += logs.notes()
    replay = None
    other = None if result.violation or steps.has_misplaced_state else first_violation(session.results)
    found = result.violation or other
    if failure and steps.executed and found:
        on_progress("replaying these steps on a new cluster")
        body = Steps(nodes=len(cluster.nodes), steps=tuple(steps.executed))
        case = Case(system=str(system), workload=spec.manifest.workload, settings=cluster.plan.settings, body=body)
        replay = _reproduce(case, found, runs)
    return Checkup(
        outcome.verdict is Verdict.VALID and not found, session.folder, notes, other, replay, steps.replica_advice
    )


def _reproduce(case: Case, found: CheckResult, runs: Path) -> Replay:
    """Rerun the case until the violation `found` recurs, at most `REPLAY_ATTEMPTS` times.

    Stores the case in the last attempt's folder, with the violation and its reproduction rate.
    """
    wanted = stored_violation(found, Coverage())
    run_once = partial(run_case, case, runs=runs, backend="live", name=RUN_NAME)
    attempts = list(retry(run_once, REPLAY_ATTEMPTS, until=lambda run: find_in(run.results, wanted)))
    last = attempts[-1]
    reproduced = find_in(last.results, wanted)
    kept = case.with_violation(stored_violation(reproduced or found, last.coverage))
    write_atomically(last.folder / store.CASE, with_rate(kept, attempts).to_json())
    misses = attempts[:-1] if reproduced else attempts
    others = {str(signature(other)): (other, run) for run in misses for other in distinct_violations(run.results)}
    return Replay(last, reproduced, list(others.values()))


def _view(status: NodeStatus) -> str:
    leader = status.leader or status.unknown_leader or "no node"
    view = f"{status.name} names {leader} as the leader"
    if "addresses" in status.inferred:
        return view
    return f"{view}, and lists {', '.join(status.members) or 'no member'}"


class _Steps:
    """The steps with which `doctor` tests a system config. Each returns a summary, or raises UserError on failure."""

    def __init__(self, cluster: LiveCluster, checks: Sequence[AnyCheck], on_progress: Callable[[str], None]) -> None:
        system = cluster.backend.system
        assert isinstance(system, ConfiguredSystem)
        self._cluster = cluster
        self._backend = cluster.backend
        self._system = system
        self._at = system.definition.at
        self._checks = checks
        self._on_progress = on_progress
        self._step = ""
        self.executed: list[Step] = []
        """The writes and restarts so far, as the steps of a case."""
        self._keys = KeyProbe(cluster, system, self._on_wait, self.executed)
        self._has_keys = cluster.supports("put", "get") and "put" in default_workload(system.definition).needs
        self._copied_value: str | None = None
        """The key's value when the disks were backed up, or None before that."""
        self._has_load_changed_files = False
        self._folders = DataFolders(self._backend, system)
        self.has_misplaced_state = False
        """Whether files outside {data} explain the failed step, so that a violation is not the system's bug."""
        self.replica_advice: str | None = None
        cluster.timeline.listeners.append(self._on_record)

    def results(self) -> Iterator[StepResult]:
        """Run the steps lazily, in order, and yield each result. The caller must stop at the first failure."""
        yield self._perform("starts", self._start)
        definition = self._system.definition
        if definition.is_one_server and definition.why_nothing_to_check():
            yield self._perform("restarts", self._restart_without_data)
            return
        if definition.why_unsupported("workload") and not definition.why_nothing_to_check():
            yield self._perform("finds the leader", self._find_leader)
            yield self._perform("lists the members", self._list_members)
            yield self._perform("restarts", self._restart_without_data)
            return
        if self._has_keys:
            self._folders.begin_writes()
            yield self._perform("writes", self._keys.write)
            yield self._perform("uses {data}", self._check_folders)
            yield self._perform("reads", self._read_keys)
            if self._cluster.supports("cas"):
                yield self._perform("compares and sets", self._keys.try_compare_and_set)
        else:
            yield self._perform("responds", self._await_service)
        yield self._perform("finds the leader", self._find_leader)
        if self._cluster.supports("members"):
            yield self._perform("lists the members", self._list_members)
        if self._has_keys:
            yield self._perform("restarts", self._restart_with_keys)
            yield self._perform("passes the checks", self._load_and_check)
        else:  # Only the recovery phase can read such a workload back, and the recovery phase needs the leader.
            self._folders.begin_writes()
            yield self._perform("writes", self._load)
            yield self._perform("uses {data}", self._check_folders)
            yield self._perform("reads", self._check)
            yield self._perform("restarts", self._restart_and_check)
        yield self._perform("keeps its data in {data}", self._locate_data)

    def _perform(self, step: str, function: Callable[[], str]) -> StepResult:
        self._step = step
        self._on_progress(step)
        try:
            return StepResult(step, "ok", function())
        except UnsupportedError as error:
            return StepResult(step, "skipped", str(error))
        except StepError as error:
            evidence = [*error.evidence, *self._log_of(error.node)]
            failed = StepResult(step, "failed", str(error), evidence, error.advice, error.violation)
        except UserError as error:  # Its message has the advice, or the log of a node that has exited.
            failed = StepResult(step, "failed", str(error), self._log_of())
        return self._with_files_outside(failed)

    def _with_files_outside(self, failed: StepResult) -> StepResult:
        """Add the files outside {data} that may explain the failure. With an empty {data}, it is no violation."""
        if self.has_misplaced_state or not self._cluster.supports("restart"):
            return failed
        files = self._folders.suspects()
        if not files:
            shared = {path: nodes for path, nodes in self._folders.state_outside().items() if len(nodes) > 1}
            lines = [f"outside {{data}}, {line}" for line in describe(shared)]
            return failed._replace(evidence=[*failed.evidence, *lines])
        self.has_misplaced_state = True
        evidence = [*failed.evidence, "every {data} is empty, but", *(f"  {line}" for line in describe(files))]
        advice = failed.advice
        if not advice or (failed.violation and KEEP_DATA not in advice):
            advice = self._at("command", f"if that is the nodes' state, {KEEP_DATA}")
        return failed._replace(evidence=evidence, advice=advice, violation=None)

    def _on_wait(self, reason: str) -> None:
        self._on_progress(f"{self._step}: {reason}")

    def _on_record(self, record: Record) -> None:
        if isinstance(record, Remark):
            self._on_wait(record.words)

    def _log_of(self, node: str = "") -> list[str]:
        """Return the last log lines of `node`. The default is the first node that is not ready, or else the first."""
        processes = self._backend.processes
        nodes = self._cluster.nodes
        if not all(map(processes.exists, nodes)):
            return []  # The error for an exit quotes the log.
        node = node or next((name for name in nodes if not self._system.is_ready(processes[name].plan)), nodes[0])
        incarnation = processes[node].incarnation
        lines = processes[node].hide(incarnation.printed()).splitlines()[-LAST_LINES:] if incarnation else []
        if not lines:
            return []
        return [f"last lines of {node}'s log:", *(f"  {without_middle(line, MAX_LOG_CHARS)}" for line in lines)]

    def _await_stage(self, stage: Stage) -> None:
        """Wait for a startup stage, such as "leader" (a leader exists). On timeout, raise StepError with the reason."""
        reasons = self._system.form_cluster([stage])
        reason = ""

        def is_reached() -> bool:
            nonlocal reason
            reason = next(reasons, "")
            if reason:
                self._on_wait(reason)
            return not reason

        try:
            self._cluster.wait_until(is_reached, self._step)
        except DidNotStartError:
            raise
        except WaitTimeoutError:
            raise StepError(reason) from None

    # The steps of every system

    def _start(self) -> str:
        backend = self._backend
        system = self._system
        advice = "correct the cause of this exit; `command` must keep running in the foreground"
        for node in backend.nodes:
            backend.processes.start(node)
        try:
            reasons = system.form_cluster(["actions"])
            await_formed(backend, system, reasons, backend.processes.plans, backend.recording.log)
        except DidNotStartError as error:
            if all(map(backend.processes.exists, backend.nodes)):
                raise  # It names a mistake, and what to change.
            raise StepError(str(error), self._at("command", advice)) from None
        return f"{listed(backend.nodes)} {'is' if len(backend.nodes) == 1 else 'are'} running"

    def _await_service(self) -> str:
        """Wait until some node of the new cluster serves a test request. Return a summary, or raise StepError."""
        if reason := self._system.definition.why_nothing_to_check():
            raise StepError("the system config has no writes and reads, so nothing can be checked", reason)
        self._await_stage("service")
        return "a node serves the client"

    def _find_leader(self) -> str:
        self._backend.state.require("leader")
        try:
            self._await_stage("leader")
            leader = self._cluster.wait_for_leader(key=self._keys.key)
            self._cluster.wait_until(lambda: not self._without_leader(), "every node names a leader")
        except DidNotStartError:
            raise
        except StepError as error:
            raise self._not_joined() or self._no_common_leader(str(error)) from None
        except WaitTimeoutError:
            raise self._not_joined() or self._no_common_leader("the nodes do not name the same leader") from None
        if self._has_keys:
            self._keys.write("led", on=[leader])
        reporting = [
            status.name for status in self._statuses() if status.leader == leader and "leader" not in status.inferred
        ]
        return f"{leader} leads, according to {listed(reporting or [leader])}"

    def _list_members(self) -> str:
        self._backend.state.require("members")
        try:
            self._await_stage("members")
        except StepError as error:
            leader = leader_among(self._statuses())
            advice = ""
            if leader and set(leader.members).issuperset(self._backend.state.with_clients(self._cluster.nodes)):
                advice = 'the leader lists all nodes; if followers keep no list by design, add member_lists = "leader"'
            elif not any(status.members for status in self._statuses()):
                advice = "no list has a node's name or address; make `members` give those"
            raise StepError(str(error), advice) from None
        return "the nodes list each other"

    def _statuses(self) -> list[NodeStatus]:
        return [status for status in self._backend.statuses(self._keys.key).values() if status]

    def _without_leader(self) -> list[str]:
        """Return the nodes that report no leader. Empty unless the system has a single leader for all keys."""
        if not self._cluster.supports("one_leader"):
            return []
        return [status.name for status in self._statuses() if not status.leader]

    def _not_joined(self) -> StepError | None:
        """Return an error naming the nodes that are neither listed by the leader nor follow it, or None."""
        statuses = self._statuses()
        leader = leader_among(statuses)
        if leader is None or leader.name not in leader.members or not self._cluster.supports("one_leader"):
            return None
        unlisted = [status for status in statuses if status.name not in leader.members]
        outside = [status.name for status in unlisted if status.leader != leader.name]
        if not outside:
            return None
        problem = f"{listed(outside)} {'has' if len(outside) == 1 else 'have'} not joined"
        advice = "make `init` join every node" if "init" in self._system.definition.actions else JOIN
        return StepError(problem, advice, [_view(status) for status in statuses], outside[0])

    def _no_common_leader(self, problem: str) -> StepError:
        definition = self._system.definition
        statuses = self._statuses()
        advice = ""
        if leader_among(statuses):
            if nodes := self._without_leader():
                advice = f"see in the log whether {listed(nodes)} joined; if not, {JOIN}"
        elif self._has_keys or any(status.unknown_leader for status in statuses):  # There is a leader to report.
            action = "status" if "status" in definition.actions else "leader"
            advice = f"make `{action}` give the leader's name, address or ID on every node, or whether that node leads"
            advice = definition.at_action(action, advice)
        return StepError(problem, advice, [_view(status) for status in statuses])

    def _restart_all(self, *, copy_disks: bool = False) -> None:
        cluster = self._cluster
        self._backend.await_started()
        cluster.begin(Kill(cluster.nodes))
        self.executed.append(Restart(tuple(cluster.nodes)))
        if copy_disks:
            for node in cluster.nodes:
                cluster.copy_disk(node)
        try:
            cluster.start(cluster.nodes)
        except WaitTimeoutError as error:
            advice = "if the log blames one-time work, such as a bootstrap, move that to `prepare` or `init`"
            raise StepError(
                f"`command` worked at the first start, but not after a kill: {error.problem}", advice
            ) from None

    def _load(self) -> str:
        """Test the system under load: run clients until `LOAD_WRITES` writes succeed. Return a summary."""
        self._backend.await_started()  # Its probe is not recorded, and could later take a message from a queue.
        checks = default_workload(self._system.definition).checks
        workload = [other for other in supported_workloads(self._system.definition) if other.checks == checks][-1]
        files = self._folders.data()
        self.executed += [StartClients(workload.name, clients=3, rate_per_s=LOAD_WRITES), Wait(1), StopClients()]
        try:
            with self._cluster.run_clients(workload.name):
                self._cluster.wait_for_writes(LOAD_WRITES)
        except WaitTimeoutError:
            problem = f"the nodes did not acknowledge {LOAD_WRITES} writes of the workload {workload.name}"
            is_only_slow = all(op.is_final for op in self._cluster.history)
            advice = "no request has failed, so raise `timeout_scale`" if is_only_slow else ""
            raise StepError(problem, advice, self._failed_requests()) from None
        self._has_load_changed_files |= self._folders.data() != files
        return f"the nodes acknowledged {LOAD_WRITES} writes of the workload {workload.name}"

    def _check(self) -> str:
        """Run the recovery phase, which reads the data back, and all checks. Return a summary, or raise StepError."""
        RecoveryPhase(self._backend, self._cluster.injector).run()
        self._backend.links.scan_bypasses()
        results = checking.check_all(self._checks, self._backend.evidence())
        result = by_precedence(results)[0]
        if result.verdict.exit_status:
            problem = f"{result.verdict}: {result.reason}"
            evidence = [*result.notes, *advice_of(result), *self._failed_requests()]
            if result.verdict is not Verdict.INVALID:
                raise StepError(problem, evidence=evidence)
            advice = (
                "compare the system config with docs/reference/contract.md; if it is right, this is the system's bug"
            )
            raise StepError(problem, advice, evidence, violation=result)
        if broken := [row for row in function_rows(self._backend.evidence(), counts_refusals=True) if row.is_open]:
            raise StepError(summarize(broken), "fix the client", self._failed_requests())
        return "every acknowledged write was read back, and no check failed"

    def _failed_requests(self) -> list[str]:
        """Return two lines, the last request and its response, for each type of client request that never succeeded."""
        history = [op for op in self._cluster.history if op.request.access is not Access.ADMIN]
        served = {op.request.function for op in history if op.ok}
        failed = {op.request.function: op for op in history if op.request.function not in served}
        lines = []
        for op in failed.values():
            lines.append(f"request to {op.node}: {op.request.describe()}")
            lines.append(f"response of {op.node}: {op.reason} {op.response.message}".rstrip())
        return lines

    def _check_folders(self) -> str:
        """Raise StepError if the first writes went to synced files outside {data}. Return a summary."""
        self._backend.state.require("restart")
        files = self._folders.state_outside()
        if self._folders.has_data_changed():
            return "files in that folder changed during the write"
        if not files:
            raise UnsupportedError("no file in that folder has changed yet, and no synced file elsewhere")
        self.has_misplaced_state = True
        problem = "the nodes keep their state outside {data}"
        if shared := shared_folder(files):
            folder, nodes = shared
            problem = f"{listed(nodes)} keep their state in one folder outside {{data}}: {folder}"
        first = self._backend.processes[self._cluster.nodes[0]]
        arguments = first.hide(shlex.join(self._system.started_nodes[first.name].arguments))
        evidence = [*describe(files), f"the arguments of {first.name}: {arguments}"]
        advice = f"{KEEP_DATA}; if such a file is only a log, list it in log.files"
        raise StepError(problem, self._at("command", advice), evidence)

    def _locate_data(self) -> str:
        """Verify that the nodes keep their data in {data}, the only folder that faults affect. Return a summary."""
        self._backend.state.require("restart")
        if self._copied_value is not None:
            return self._roll_back(self._copied_value)
        if not self._has_load_changed_files:
            raise StepError("no file in {data} changed during the writes", self._at("command", KEEP_DATA))
        return "files in {data} changed during the writes"

    # The steps of a key-value store

    def _read_keys(self) -> str:
        summary = self._keys.try_reads()
        self._await_service()
        return summary

    def _restart_with_keys(self) -> str:
        self._backend.state.require("restart")
        can_copy = self._cluster.supports("older_disk")
        advice = "the nodes have files in {data}; unless a setting turns on persistence, this is the store's bug"
        if not any(self._folders.data()):
            advice = f"{{data}} is empty; {KEEP_DATA}, and turn on its persistence. "
            advice = self._at("command", advice + 'A system without a disk sets unsupported = ["restart"]')
        self._restart_all(copy_disks=can_copy)
        self._keys.expect_after_kill(advice)
        if not any(self._folders.data()):
            problem = "the value has survived a kill of all nodes, so they keep it outside {data}"
            raise StepError(problem, self._at("command", KEEP_DATA))
        if can_copy:
            self._copied_value = self._keys.value
        return "the value is still there after all nodes were killed"

    def _load_and_check(self) -> str:
        self._load()
        self._check()
        self.replica_advice = self._advice_on_copies()
        requests = list(self._cluster.history)
        return f"no violation in {counted(len(requests), 'request')}"

    def _advice_on_copies(self) -> str | None:
        """Return advice if the system config lacks a local read, or if a node refuses or forwards it."""
        advice = f"if your system allows it, {self._system.definition.local_read_advice}"
        backend = self._backend
        nodes = backend.state.with_clients(backend.nodes)
        if len(nodes) == 1 or not backend.supports("strong_consistency"):
            return None
        if missing := self._system.definition.missing_capability("local_reads"):
            return advice if missing.change else None  # With shards or without a leader, no change helps.
        client = next(backend.client_numbers)
        backend.client_timeouts_s[client] = LOCAL_READ_S * backend.plan.settings.wait_factor
        key = f"{self._keys.key}-local"  # The history lacks the writes of the other steps, so it must not read them.
        read = GetAll((key,)) if backend.supports("get_all") else Get(key)
        for node in nodes:
            backend.call(client, node, read)  # Opening a connection can need a majority.
            with backend.processes.faults.applied(self._cluster.others(node), NodeState(paused=True)):
                if not backend.call(client, node, read).ok:
                    return f"{node} served no local read while the others were paused, so it may forward them; {advice}"
        return None

    def _roll_back(self, copied_value: str) -> str:
        """Restore each node's {data} folder from its backup, and verify that the key reads `copied_value` again.

        A newer value means that the system keeps data outside that folder.
        """
        cluster = self._cluster
        self._backend.stop_recording()  # The checks would blame the system for this loss.
        self._keys.write("newer than the copy")
        cluster.begin(DiskLoss(cluster.nodes, older=True))
        advice = self._at("command", f"{KEEP_DATA}, because disk faults affect no other folder")
        preface = "every node got an older copy of its {data}, but"
        try:
            cluster.start(cluster.nodes)
            self._keys.expect_after_rollback(copied_value, advice)
        except StepError as error:
            raise StepError(f"{preface} {error}", error.advice, error.evidence, error.node) from None
        except UserError as error:
            advice = 'if a node must keep some of its state outside {data}, set unsupported = ["older_disk"]'
            raise StepError(f"{preface} {error}", advice) from None
        return "an older copy of that folder brings back the older value"

    # The step of a cluster without data

    def _restart_without_data(self) -> str:
        self._backend.state.require("restart")
        self._restart_all()
        self._check()
        if self._system.definition.is_one_server:
            return "the server is ready again after a kill"
        return "the views agree again after all nodes were killed"

    # The steps of any other workload

    def _restart_and_check(self) -> str:
        self._backend.state.require("restart")
        self._load()  # The last reads may have emptied a queue.
        self._restart_all()
        self._check()
        return "every acknowledged write is still there after all nodes were killed"
