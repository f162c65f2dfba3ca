"""Derivation of steps from the commands in a run's timeline. No I/O."""

import itertools
import math
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from bench.core import steps
from bench.core.analysis.membership import Membership
from bench.core.analysis.periods import Period, disturbances, periods_of
from bench.core.case import Plan
from bench.core.evidence import Evidence
from bench.core.operations import Access
from bench.core.steps import Command, Step
from bench.core.timeline import (
    ApplicationStopped,
    FaultArmed,
    FaultEnded,
    Signalled,
    Started,
    Status,
    Stopped,
    UnrecordedResponse,
    UserCommand,
)
from faults import cuts
from faults.kinds import Cut, Pause, Shutdown, Stop, Target, Toxic
from faults.kinds.links import OnLinks
from faults.links import CLIENT, Link

TYPING_S = 0.5
"""A shorter pause is only the time that a command takes to start."""
REPLICATION_S = 1.0
"""The wait after a write, if the nodes do not report how far they have applied the log."""
MAX_WAIT_S = 30.0
"""A longer pause in a healthy cluster is more likely a break than a part of the bug. The test says that it was
shortened. A pause during a fault keeps its length, because many bugs are behind a long timeout."""
LINGERING_S = 5.0
"""A fault that lasts this much longer than the election that it has caused gets a wait of its own."""
MIN_ELECTION_S = 5.0
"""The minimum wait for an optional election. On replay, it may be slower than the recorded one."""
HANDOVER_S = 5.0
"""A leader that gets SIGTERM may transfer its leadership this long before it exits."""


def derive_steps(
    evidence: Evidence, plan: Plan, violation_s: float = math.inf, *, typing_s: float = TYPING_S
) -> tuple[Step, ...]:
    """Convert the user's commands in an interactive run to scenario steps. Return no steps if there were no commands.

    Pauses between commands become waits, but those shorter than `typing_s` are normally dropped. `violation_s` is the
    time of the run's violation. The final pause is dropped if the violation came before it.
    """
    signals = [_as_command(signalled, evidence) for signalled in _signals(evidence)]
    records = sorted([*_with_responses(evidence), *signals], key=lambda record: record.since_s)
    records = [record for record in records if not _never_fired(record, evidence)]
    if not any(record.commands for record in records):
        return ()
    if records[-1].commands:  # The cluster still runs, or its bench was killed.
        records.append(UserCommand(evidence.end_s, evidence.end_s, claimants=plan.nodes))
    if violation_s <= records[-2].at_s:
        records.pop()
    derivation = _Derivation(evidence, plan, records[0].since_s, typing_s)
    for record, following in itertools.zip_longest(records, records[1:]):
        derivation.add(record, following.since_s if following else math.inf)
    return derivation.finish()


def _with_responses(evidence: Evidence) -> Iterator[UserCommand]:
    """Yield the user's commands, adding the outcome and response time to each request from the user's own client."""
    responses = {response.number: response for response in evidence.records(UnrecordedResponse)}
    for record in evidence.records(UserCommand):
        if record.request_number is None:
            yield record
            continue
        (command,) = record.commands
        response = responses.get(record.request_number)
        if response and not response.is_refusal:
            command = replace(command, was_served=True)
        elif isinstance(command, steps.Send) and response:
            command = replace(command, seen="refused")
        elif isinstance(command, steps.Send):
            command = replace(command, seen="not confirmed", how="in the background")
        yield replace(record, at_s=response.at_s if response else record.at_s, commands=(command,))


def _signals(evidence: Evidence) -> Iterator[Signalled]:
    """Yield the user's signals, and those that have the effect of each hold by a debugger."""
    yield from evidence.records(Signalled)
    for pause in periods_of(evidence, Pause):
        if pause.by_debugger and pause.target not in evidence.applications:
            yield Signalled(pause.since_s, str(pause.target), "SIGSTOP")
            if pause.until_s < evidence.end_s:
                yield Signalled(pause.until_s, str(pause.target), "SIGCONT")


def _as_command(signalled: Signalled, evidence: Evidence) -> UserCommand:
    """Convert a signal that the user sent to a node, as with ``kill -9``, into the equivalent bench command."""
    command = steps.command_of_signal(signalled.node, signalled.signal)
    commanded = list(evidence.records(UserCommand))
    sent_s = signalled.at_s
    if isinstance(command, steps.Inject) and isinstance(command.fault, Shutdown):
        earlier_s = [record.at_s for record in commanded if record.at_s < sent_s]
        sent_s = max([sent_s - HANDOVER_S, *earlier_s])
    observed = with_known_leader(UserCommand(signalled.at_s, signalled.at_s, (command,)), evidence, sent_s)
    has_one_leader = any(record.leader for record in commanded)
    return observed if has_one_leader else replace(observed, leader=None)


def with_known_leader(record: UserCommand, evidence: Evidence, known_s: float) -> UserCommand:
    """Return `record` with `leader` set to the leader at `known_s`, or to None if that node is down or cut off."""
    membership = Membership.of(evidence.until(known_s))
    faults = _Faults(disturbances(evidence), record.since_s, membership.members)
    leader = membership.leader.node if membership.leader and faults.may_lead(membership.leader.node) else None
    return replace(record, leader=leader, claimants=tuple(membership))


def _never_fired(record: UserCommand, evidence: Evidence) -> bool:
    """Return whether the command set up a fault to begin at a trigger, and that trigger never fired."""
    armed = {fault.number for fault in evidence.records(FaultArmed) if record.since_s <= fault.at_s <= record.at_s}
    ends = (end for end in evidence.records(FaultEnded) if end.number in armed and end.targets)
    return any(end.hits and end.hits.missed for end in ends)


def _fixed_nodes(evidence: Evidence, plan: Plan) -> list[str]:
    """Return the nodes that keep their names in the steps, instead of getting an alias such as ``follower``.

    These are the spares and the nodes whose configured role is not the leader's. If no node ever led, all nodes.
    """
    leader = next((record.leader for record in evidence.records(UserCommand) if record.leader), None)
    if leader is None:
        return list(plan.nodes)
    roles = {start.node: start.role for start in evidence.records(Started)}
    return [node for node in plan.nodes if node not in plan.members or roles.get(node) != roles.get(leader)]


class _Faults:
    """The faults that are active at one moment."""

    def __init__(self, periods: Sequence[Period], at_s: float, members: Sequence[str]) -> None:
        self._members = members
        active = [period for period in periods if period.since_s < at_s <= period.until_s]
        self._active = active
        self.targets = {period.target for period in active}
        self.nodes = {node for period in active for node in period.nodes}
        self.cut = {period.target for period in active if isinstance(period.fault, Cut)}
        self.has_toxic = any(isinstance(period.fault, Toxic) and not period.fault.only_delays for period in active)
        self._halted = {period.target for period in active if isinstance(period.fault, Pause | None)}

    def of(self, node: str) -> set[Target]:
        """Return the targets of the active faults that involve `node`: the node itself, or its links."""
        return {period.target for period in self._active if node in period.nodes}

    def may_lead(self, node: str) -> bool:
        """Return whether the node could be the leader: it runs, and is not cut off both ways from a majority."""
        running = (peer for peer in self._members if peer not in self._halted)
        reached = [peer for peer in running if not {Link(node, peer), Link(peer, node)} <= self.cut]
        return node not in self._halted and self._is_majority(reached)

    def is_unaffected(self, node: str) -> bool:
        """Return whether the node, its client links and its links with a majority are free of faults."""
        healthy = [peer for peer in self._members if not {peer, Link(node, peer), Link(peer, node)} & self.targets]
        return not {node, *cuts.between(CLIENT, node)} & self.targets and self._is_majority(healthy)

    def _is_majority(self, nodes: Collection[str]) -> bool:
        return 2 * len(nodes) > len(self._members)


class _Derivation:
    """A builder that converts user commands to steps one by one, and tracks the cluster's state between them."""

    def __init__(self, evidence: Evidence, plan: Plan, since_s: float, typing_s: float) -> None:
        self._plan = plan
        self._typing_s = typing_s
        self._periods = disturbances(evidence)
        self._stops = list(evidence.records(Stopped))
        self._exits = list(evidence.records(ApplicationStopped))
        self._statuses = list(evidence.records(Status))
        self._reports_progress = any(status.applied_index for status in self._statuses)
        self._steps: list[Step] = []
        self._aliases = _NodeAliases(plan.nodes, _fixed_nodes(evidence, plan), self._steps.append)
        self._previous = UserCommand(since_s, since_s)
        self._leader: str | None = None
        """The last node that got a leader alias."""
        self._is_deposed = False
        """Whether that node has stopped or stepped down since."""
        self._singled_out: set[str] = set()
        """The nodes that differ from the others, because they have led or have had a fault of their own."""
        self._rivals: set[str] = set()
        """The previously faulty or leading nodes that could have won the last election. On replay, one may win it."""
        self._aliases_at_faults: list[dict[str, str]] = []
        """The aliases of each fault's nodes when it began, for all faults since the cluster was last healthy."""
        self._load: steps.StartClients | None = None
        self._writes = [op for op in evidence.history if op.ok and op.request.access is Access.WRITE]
        self._has_application = False
        self._is_replicating = True
        """Whether a write may not have reached every node. A new cluster replicates its configuration."""
        self._is_recovering = False
        """Whether a fault has ended, and the cluster has not been seen to converge since."""

    @property
    def _has_clients(self) -> bool:
        return self._load is not None or self._has_application

    def add(self, record: UserCommand, next_s: float) -> None:
        """Add the steps for `record`: the waits before it, then its commands. The next record begins at `next_s`."""
        faults = _Faults(self._periods, record.since_s, self._plan.members)
        pause_s = max(0.0, record.since_s - self._previous.at_s)
        count = len(self._steps)
        self._await_leadership(record, faults, pause_s)
        self._await_followers(record, faults)
        # Background clients change the state all the time, and they need time in each new one.
        if len(self._steps) == count or self._has_clients:
            self._wait(record, faults, pause_s)
        elif faults.targets and (lingered_s := min(pause_s, self._since_election_s(record))) > LINGERING_S:
            self._wait(record, faults, lingered_s)
        if not faults.targets:
            self._aliases_at_faults.clear()
        for command in record.commands:
            self._track(command)
            if isinstance(command, steps.Send) and next_s < record.at_s:
                command = replace(command, how="in the background")
                record = replace(record, at_s=record.since_s)
            self._steps.append(self._with_aliases(self._generalized(command, record, faults)))
        self._previous = record

    def finish(self) -> tuple[Step, ...]:
        return tuple(map(self._aliases.with_short_aliases, self._steps))

    # Pauses

    def _await_leadership(self, record: UserCommand, faults: _Faults, pause_s: float) -> None:
        old = self._leader
        if any(stop.node == old and self._previous.since_s <= stop.at_s < record.since_s for stop in self._stops):
            self._is_deposed = True
        if record.leader and (record.leader != old or self._is_deposed):
            self._await_election(record.leader, faults, pause_s)
        elif old and old not in record.claimants and not self._is_deposed and old not in faults.targets:
            self._is_deposed = True
            if not faults.may_lead(old):
                self._steps.append(steps.AwaitStepDown(self._aliases.of(old)))

    def _await_election(self, leader: str, faults: _Faults, pause_s: float) -> None:
        deposed = self._leader if self._leader != leader and self._leader in faults.nodes else None
        for_s = None
        if deposed and faults.may_lead(deposed):  # A fixed system may keep a leader that is only slow.
            for_s = min(max(round(2 * pause_s), MIN_ELECTION_S), MAX_WAIT_S)
        rivals = {node for node in self._plan.members if node != leader and faults.may_lead(node)}
        self._rivals = set()
        if len(rivals) > 1:  # A single rival can be found again: it is the node that is left.
            self._rivals = rivals & self._singled_out
        self._aliases.elect(leader, deposed, for_s, rivals - self._rivals)
        self._leader = leader
        self._is_deposed = False
        self._singled_out.add(leader)

    def _since_election_s(self, record: UserCommand) -> float:
        """Return for how many seconds `record.leader` had led when the command began, or infinity if unknown."""
        own = [status for status in self._statuses if status.node == record.leader and status.at_s <= record.since_s]
        leading = list(itertools.takewhile(lambda status: status.role == "Leader", reversed(own)))
        return record.since_s - leading[-1].at_s if leading else math.inf

    def _await_followers(self, record: UserCommand, faults: _Faults) -> None:
        # Behind a cut or a toxic, or under load, the nodes agree only by chance.
        if record.has_converged and not (faults.cut or faults.has_toxic or self._has_clients):
            if self._is_recovering or (self._awaits_replication(record) and self._reports_progress):
                self._steps.append(steps.AwaitConvergence())
                self._is_recovering = False
                self._is_replicating = False
        elif self._is_recovering and record.leader and faults.is_unaffected(record.leader):
            for node in record.followers:
                if node not in self._previous.followers and faults.is_unaffected(node):
                    self._steps.append(steps.AwaitCatchUp(self._aliases.of(node)))

    def _awaits_replication(self, record: UserCommand) -> bool:
        return self._is_replicating and not all(map(_is_write, record.commands))

    def _wait(self, record: UserCommand, faults: _Faults, pause_s: float) -> None:
        is_quiet = not (faults.targets or self._has_clients or self._is_recovering)
        if is_quiet and (pause_s < MAX_WAIT_S or not record.commands):
            if not self._awaits_replication(record):
                return
            pause_s = min(pause_s, REPLICATION_S)
            self._is_replicating = False
        elif pause_s < self._typing_s and not self._keeps_short_pause(record):
            return
        if pause_s > MAX_WAIT_S and not faults.targets:
            self._steps.append(steps.Wait(MAX_WAIT_S, round(pause_s)))
        elif round(pause_s, 1):
            self._steps.append(steps.Wait(round(pause_s, 1), writes=self._write_count(record, faults, pause_s)))

    def _write_count(self, record: UserCommand, faults: _Faults, pause_s: float) -> int:
        """Return how many background writes the replayed pause before `record` must wait for, or 0 without clients."""
        if self._load is None or not any(map(faults.is_unaffected, self._plan.members)):
            return 0
        made = sum(self._previous.at_s <= op.invoked_s and op.completed_s <= record.since_s for op in self._writes)
        if faults.targets:  # Most clients may be waiting for a faulty node.
            return min(made, 1)
        return min(made, math.ceil(self._load.clients * self._load.rate_per_s * pause_s))

    def _keeps_short_pause(self, record: UserCommand) -> bool:
        """Return whether to keep even a short pause before `record`, so that a fault or request has time to act."""
        if self._has_application:  # It takes time to start, and to notice each fault.
            return True
        last = self._steps[-1] if self._steps else None
        if isinstance(last, steps.Send):
            return last.how == "in the background"
        return isinstance(last, steps.Inject) and any(isinstance(command, steps.Heal) for command in record.commands)

    # Commands

    def _track(self, command: Command) -> None:
        if isinstance(command, steps.StartClients | steps.StopClients):
            self._load = command if isinstance(command, steps.StartClients) else None
        if isinstance(command, steps.Spawn) and not command.waits:
            self._has_application = True
        has_written = isinstance(command, steps.Send) and command.was_served and _is_write(command)
        if has_written or isinstance(command, steps.StopClients | steps.Administer | steps.Spawn):
            self._is_replicating = True
        if isinstance(command, steps.Heal | steps.Restart):
            self._is_recovering = True

    def _with_aliases(self, command: Command) -> Step:
        """Replace node names with aliases such as ``leader_1``. A heal keeps those of its fault, despite elections."""
        if isinstance(command, steps.Heal):
            node = command.node and self._naming_at_fault(command.node)(command.node)
            links = tuple(link.renamed(self._naming_at_fault(*link)) for link in command.links)
            return replace(command, node=node, links=links)
        step = _renamed(command, self._aliases.of)
        if isinstance(command, steps.Inject):
            self._aliases_at_faults.append({node: self._aliases.of(node) for node in command.fault.named()})
        return step

    def _naming_at_fault(self, *nodes: str) -> Callable[[str], str]:
        """Return a lookup of the aliases, such as ``leader_1``, that `nodes` had at their last joint fault, or now."""
        for aliases in reversed(self._aliases_at_faults):
            if aliases.keys() >= set(nodes):
                return aliases.__getitem__
        return self._aliases.of

    def _generalized(self, command: Command, record: UserCommand, faults: _Faults) -> Command:
        """Return the command in a form that replays reliably. For example, a put on the leader gets retries."""
        match command:
            case steps.Inject(fault=fault):
                if isinstance(fault, OnLinks) and (side := _isolated_side(fault.links, self._plan.nodes)):
                    fault = replace(fault, links=(), sources=side, both_ways=True)
                if not (isinstance(fault, OnLinks) and fault.links):
                    self._singled_out.update(fault.named())
                # No fault can be between a node and itself, and a later one may need the leader to be running.
                if self._leader in set(fault.named()) or isinstance(fault, Stop):
                    self._aliases.release(self._rivals.intersection(fault.named()))
                    self._rivals.difference_update(fault.named())
                return steps.Inject(fault)
            case steps.Heal(links=links, only=only) if len(links) > 2:
                for node in self._plan.nodes:
                    if set(links) == faults.of(node):
                        return steps.Heal(node, only=only)
            case steps.Restart(node=nodes):
                self._singled_out.update([nodes] if isinstance(nodes, str) else nodes)
            case steps.Spawn(name=name, waits=True):
                exits = (end for end in self._exits if end.node == name and end.at_s >= record.since_s)
                return replace(command, status=next((end.exit_code for end in exits if end.by_itself), None))
            case steps.Send(node=node, request=request, how="once", was_served=True) if node == record.leader:
                can_retry = request.function == "put" or "linearizable" in request.arguments[1:]
                if can_retry and faults.is_unaffected(node):
                    return replace(command, how="until a leader serves it")
        return command


def _is_write(command: Command) -> bool:
    return isinstance(command, steps.Send) and command.request.access is Access.WRITE


def _isolated_side(links: Collection[Link], nodes: Sequence[str]) -> tuple[str, ...]:
    """If cutting `links` splits the cluster exactly in two, return the smaller side. Otherwise return ().

    Endpoints outside the cluster are a side if all nodes are the other.
    """
    if outside := sorted({link.source for link in links}.difference(nodes)):
        return tuple(outside) if set(links) == cuts.split(outside, nodes) else ()
    far = tuple(node for node in nodes if Link(nodes[0], node) in links)
    near = tuple(node for node in nodes if node not in far)
    return min(near, far, key=len) if set(links) == cuts.split(near, far) else ()


class _NodeAliases:
    """A mapping from nodes to aliases such as ``leader_1``, so that steps replay whichever node is elected.

    A follower gets its alias when a step first mentions it. `add_step` receives the steps that assign aliases. Each
    alias has a number, which `with_short_aliases` removes if it is not needed. Applications and the `fixed` nodes are
    not interchangeable, and keep their names.
    """

    def __init__(self, nodes: Collection[str], fixed: Collection[str], add_step: Callable[[Step], None]) -> None:
        self._nodes = nodes
        self._fixed = fixed
        self._add_step = add_step
        self._aliases: dict[str, str] = {}
        self._leaders = 0
        self._followers = 0

    def of(self, node: str) -> str:
        """Return the node's alias, after assigning one if necessary."""
        if node in self._nodes and node not in self._aliases and node not in self._fixed:
            self._followers += 1
            alias = f"follower_{self._followers}"
            self._add_step(steps.PickFollower(alias, (*self._aliases.values(), *self._fixed)))
            self._aliases[node] = alias
        return self._aliases.get(node, node)

    def elect(self, leader: str, other_than: str | None, for_s: float | None, rivals: Collection[str]) -> None:
        """Add a step that waits for any leader but `other_than`, and give `leader` an alias such as ``leader_2``.

        The nodes in `rivals` lose their aliases, because one of them may win on replay.
        """
        self._leaders += 1
        alias = f"leader_{self._leaders}"
        self._add_step(steps.AwaitLeader(alias, other_than and self.of(other_than), for_s))
        self.release([leader, *rivals])
        self._aliases[leader] = alias

    def release(self, nodes: Collection[str]) -> None:
        """Remove the aliases of these nodes. Each gets a follower alias when a step next mentions it."""
        for node in nodes:
            self._aliases.pop(node, None)

    def with_short_aliases(self, step: Step) -> Step:
        """Return the step with simpler aliases, such as ``leader`` for ``leader_1`` if the run had only one leader."""
        by_leader_count = {1: {"leader_1": "leader"}, 2: {"leader_1": "old_leader", "leader_2": "new_leader"}}
        short = by_leader_count.get(self._leaders, {})
        if self._followers == 1:
            short["follower_1"] = "follower"
        if isinstance(step, steps.AwaitLeader | steps.PickFollower):
            step = replace(step, part=short.get(step.part, step.part))
        return _renamed(step, lambda alias: short.get(alias, alias))


def _renamed(step: Step, rename: Callable[[str], str]) -> Step:
    match step:
        case steps.Inject():
            return replace(step, fault=step.fault.renamed(rename))
        case steps.Heal():
            links = tuple(link.renamed(rename) for link in step.links)
            return replace(step, node=step.node and rename(step.node), links=links)
        case steps.Restart(node=nodes):
            return replace(step, node=rename(nodes) if isinstance(nodes, str) else tuple(map(rename, nodes)))
        case steps.Administer():
            return replace(step, node=rename(step.node), request=step.request.renamed(rename))
        case steps.Spawn():
            words = (steps.NODE_FIELD.sub(partial(_renamed_field, rename), word) for word in step.command)
            return replace(step, command=tuple(words))
        case steps.AwaitLeader():
            return replace(step, other_than=step.other_than and rename(step.other_than))
        case steps.PickFollower():
            return replace(step, other_than=tuple(map(rename, step.other_than)))
        case (
            steps.StartClients() | steps.StopClients() | steps.AwaitConvergence() | steps.AwaitDeadline() | steps.Wait()
        ):
            return step
    return replace(step, node=rename(step.node))


def _renamed_field(rename: Callable[[str], str], field: re.Match[str]) -> str:
    return f"{{{field['port']}:{rename(field['node'])}}}"
