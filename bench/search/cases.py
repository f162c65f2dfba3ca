"""Generates a random case from each seed."""

from __future__ import annotations

import random
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import msgspec

from bench.core.case import PROFILES, Case, Settings
from bench.core.schedule import AnyAction, Clients, CrashPoints, Schedule
from bench.core.verdict import Visibility
from bench.live.capabilities import unsupported_here, unsupported_live
from bench.scenarios import Scenario
from bench.scenarios.random_schedules import generate
from bench.search.plan import plan_for
from bench.search.sequences import disk_faults, extra_faults, kill_loop
from bench.systems import BUILT_IN, find_system
from bench.workloads import default_workload, supported_workloads
from faults.disk.data_loss import DiskModel
from faults.errors import UserError

LENGTHS_S = (9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 24.0)
"""Most schedules are short; some are long (`bench.scenarios.random_schedules.LONG_S`)."""
WORKLOADS = (("mixed", 6), ("register", 3), ("batches", 2), ("append", 2), ("counter", 1), ("set", 1), ("keys", 1))
"""Workloads and their weights."""
RATES_PER_S = (None, None, 2.0, 10.0)
"""Choices for `Case.rate_per_s`."""
LARGE_CLUSTER, MAX_CLIENTS = 5, 24
CRASH_POINTS = Settings(
    snapshot_threshold=100, snapshot_interval_s=0.3, trailing_logs=20, client_timeout_s=2.0
).with_profile("low-latency")
WARM_UP = Clients(at_s=0, for_s=2, number=12)
RETRY_PROBABILITY = 0.75
MIN_CLIENT_TIMEOUT_S = 2.0
"""For third-party systems, whose clients may need several round trips and an fsync to connect."""


class SearchSpace(NamedTuple):
    """The parameters for generating and checking cases."""

    nodes: int = 5
    flaw: str | None = None
    length_s: float | None = None
    """The schedule length; None draws one from `LENGTHS_S`."""
    visibility: Visibility = Visibility.WHITE_BOX
    without: frozenset[str] = frozenset()
    """Capabilities that cases must not require (`bench.core.capabilities`)."""
    system: str = BUILT_IN
    clients: int | None = None
    """The most clients at once."""
    patience: float = 1.0
    """The factor for deadlines. Without `length_s` it also stretches schedules, so faults outlast a slow failover."""
    world: str = "simulated"
    disk: DiskModel | None = None
    most_nodes: int = LARGE_CLUSTER
    """The size of the larger clusters in a third-party system's plan."""
    workloads: tuple[str, ...] = ()
    """A third-party system's workloads that have the checks of its default one."""
    operations: tuple[str, ...] = ()
    """The operators' actions that its description names."""
    first_seed: int = 0
    """The seed at which that plan begins."""

    @classmethod
    def of(
        cls,
        world: str,
        system: str,
        visibility: Visibility,
        nodes: int | None,
        flaw: str | None,
        length_s: float | None,
        clients: int | None,
        patience: float | None,
    ) -> SearchSpace:
        """Return the cases that `system` can run in `world`, with its defaults in place of None. Raises UserError."""
        without = unsupported_live(system) if visibility is Visibility.TRACES else frozenset()
        if world == "live":
            without = unsupported_here(system)
        if flaw and "flaws" in without:
            raise UserError(f"cannot seed a bug into {system}: --flaw works only with the bundled node")
        if system == BUILT_IN:
            return cls(nodes or 5, flaw, length_s, visibility, without, system, clients, patience or 1.0, world)
        adapter = find_system(system)
        if reason := adapter.why_unsupported("workload"):
            raise UserError(f"there is nothing to check: {reason}")
        adapter.check_size(nodes or adapter.nodes)
        nodes = nodes or len(adapter.roles)
        most_nodes = nodes or max(LARGE_CLUSTER, adapter.nodes)
        nodes, patience = nodes or max(3, adapter.nodes), patience or adapter.patience or 1.0
        space = cls(nodes, flaw, length_s, visibility, without, system, clients or MAX_CLIENTS, patience, world)
        alike = (it.name for it in supported_workloads(adapter) if it.checks == default_workload(adapter).checks)
        return space._replace(most_nodes=most_nodes, workloads=tuple(alike), operations=tuple(adapter.operations))

    @property
    def has_plan(self) -> bool:
        """Whether the cases follow `bench.search.plan`. Otherwise all are random schedules."""
        return self.system != BUILT_IN and self.length_s is None

    def case_of(self, seed: int) -> Case:
        case = self._draw(seed)
        schedule = case.schedule if self.clients is None else case.schedule.limited_to(self.clients)
        if self.patience != 1 and self.length_s is None:
            schedule = schedule.stretched(self.patience)
        return msgspec.structs.replace(case, schedule=schedule).with_patience(self.patience).with_disk(self.disk)

    def _draw(self, seed: int) -> Case:
        if self.system == BUILT_IN:
            return self._random(seed, self.nodes).without(self.without)
        plan = plan_for(self.without, self.most_nodes) if self.has_plan else ("random",)
        names = _schedule(self.nodes, ()).nodes
        match entry := plan[(seed - self.first_seed) % len(plan)]:
            case Scenario():
                schedule = _schedule(min(max(self.nodes, entry.nodes), self.most_nodes), ())
                workload = next(iter(self.workloads), "keys")
                return Case(schedule=schedule, seed=seed, system=self.system, workload=workload, scenario=entry.name)
            case CrashPoints():
                case = Case(schedule=_schedule(self.nodes, [entry]), settings=CRASH_POINTS, seed=seed, workload="keys")
            case "kill loop":
                schedule = _schedule(self.nodes, kill_loop(random.Random(f"{seed}/kill-loop"), names))
                case = Case(schedule=schedule, seed=seed, workload="bulk", rate_per_s=1000.0, retries=False)
            case str():
                case = self._random(seed, self.most_nodes if entry == "large random" else self.nodes)
            case _:
                faults = entry(random.Random(f"{seed}/third-party"), names)
                # Pending writes outlast the partition, and each key is written once, so that every loss shows.
                settings = msgspec.structs.replace(settings_of(seed), client_timeout_s=8.0)
                schedule = _schedule(self.nodes, faults)
                case = Case(schedule=schedule, settings=settings, seed=seed, workload="keys", rate_per_s=10.0)
        # Random schedules crash and cut off spare nodes, which presumes that they run. Scenarios can still join them.
        without = self.without | {"join"} if "running_spares" in self.without else self.without
        return _adapt_to_third_party(case.without(without), without, self.workloads).on(self.system)

    def _random(self, seed: int, nodes: int) -> Case:
        case, more = case_of(seed, nodes, self.flaw, self.length_s), list[AnyAction]()
        if self.world == "live" or self.system != BUILT_IN:
            more += disk_faults(random.Random(f"{seed}/disks"), case.schedule)
        if self.system != BUILT_IN:
            more += extra_faults(random.Random(f"{seed}/third-party"), case.schedule.length_s, self.operations)
        faults = _in_order((*case.schedule.faults, *more)) if more else case.schedule.faults
        schedule = msgspec.structs.replace(case.schedule, faults=faults)
        return msgspec.structs.replace(case, schedule=_warmed_up(schedule) if self.has_plan else schedule)


def _warmed_up(schedule: Schedule) -> Schedule:
    """Write before the faults begin, unless they aim at the cluster's start. Few writes succeed between them."""
    if any(fault.at_s == 0 and not isinstance(fault, Clients) for fault in schedule.faults):
        return schedule
    later = (msgspec.structs.replace(it, at_s=round(it.at_s + WARM_UP.for_s, 6)) for it in schedule.faults)
    return msgspec.structs.replace(schedule, length_s=schedule.length_s + WARM_UP.for_s, faults=(WARM_UP, *later))


def _schedule(nodes: int, faults: Iterable[AnyAction]) -> Schedule:
    names, faults = tuple(f"n{number}" for number in range(1, nodes + 1)), _in_order(faults)
    length_s = max((fault.at_s + fault.for_s for fault in faults), default=0.0)
    return Schedule(nodes=names, members=names, length_s=length_s, faults=faults)


def _in_order(faults: Iterable[AnyAction]) -> tuple[AnyAction, ...]:
    return tuple(sorted(faults, key=lambda fault: fault.at_s))


def _adapt_to_third_party(case: Case, without: frozenset[str], supported: Sequence[str]) -> Case:
    """Adapt a case to a system that lacks joins, write deduplication or some client operations."""
    schedule = case.schedule
    if "join" in without:
        schedule = msgspec.structs.replace(schedule, members=schedule.nodes)
    workload = case.workload
    if supported and workload not in supported:
        workload = random.Random(f"{case.seed}/possible").choice(supported)
    retries = case.retries and "deduplication" not in without
    timeout_s = max(case.settings.client_timeout_s, MIN_CLIENT_TIMEOUT_S)
    settings = msgspec.structs.replace(case.settings, client_timeout_s=timeout_s)
    return msgspec.structs.replace(case, schedule=schedule, settings=settings, retries=retries, workload=workload)


def settings_of(seed: int) -> Settings:
    """Return random settings with small limits, so that short runs exercise snapshots, chunking and flow control."""
    rng = random.Random(f"{seed}/settings")
    limits: dict[str, Any] = {
        "entries_per_message": rng.choice((1, 3, 64)),
        "entries_in_flight": rng.choice((4, 1024)),
        "bytes_per_message": rng.choice((200, 2000, 256 * 1024)),
        "bytes_in_flight": rng.choice((2000, 1024 * 1024)),
        "entries_applied_at_once": rng.choice((2, 128, 128)),
        "snapshot_chunk_bytes": rng.choice((100, 1000, 128 * 1024)),
    }
    profile = rng.choice(("default", "low-latency"))
    threshold, trailing_logs = rng.choice((5, 15, 50)), rng.choice((0, 3, 20))
    unanswered_bytes, waiting_messages = rng.choice(((1024 * 1024, 1024), (2048, 16)))
    return Settings(
        **PROFILES[profile]._asdict(),
        **limits,
        snapshot_threshold=threshold,
        trailing_logs=trailing_logs,
        unanswered_bytes=unanswered_bytes,
        waiting_messages=waiting_messages,
        client_timeout_s=rng.choice((0.1, 0.5, 8.0)),
        snapshot_interval_s=rng.choice((120.0, 120.0, 1.0)),
        clock_spread=0.05,
        start_s=0.0,
    )


def case_of(seed: int, nodes: int, flaw: str | None = None, length_s: float | None = None) -> Case:
    """Return the seed's case. The length of its schedule is random unless given."""
    rng, schedule_rng = random.Random(f"{seed}/workload"), random.Random(f"{seed}/schedule")
    default_s = schedule_rng.choice(LENGTHS_S)
    (workload,) = rng.choices([name for name, _ in WORKLOADS], [weight for _, weight in WORKLOADS])
    return Case(
        schedule=generate(schedule_rng, nodes, length_s=length_s or default_s),
        settings=settings_of(seed),
        seed=seed,
        workload=workload,
        rate_per_s=rng.choice(RATES_PER_S),
        retries=rng.random() < RETRY_PROBABILITY,
        flaw=flaw,
    )
