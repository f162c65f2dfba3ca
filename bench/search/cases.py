"""Generates a random case from each seed."""

from __future__ import annotations

import random
from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from bench.core.case import PROFILES, Case, Settings
from bench.core.random_schedules import DEFAULT_LENGTH_S, generate
from bench.core.schedule import AnyAction, Schedule
from bench.core.verdict import Visibility
from bench.live.capabilities import unsupported_here, unsupported_live
from bench.search.kill_loops import CLIENTS, kill_loop_case
from bench.search.sequences import SEQUENCES, disk_faults, extra_faults
from bench.systems import BUILT_IN, find_system
from bench.workloads import default_workload, workloads
from faults.disk.data_loss import DiskModel
from faults.errors import UserError

LENGTHS_S = (9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 24.0)
"""Most schedules are short; some are long (`bench.core.random_schedules.LONG_S`)."""
WORKLOADS = (("mixed", 6), ("register", 3), ("batches", 2), ("append", 2), ("counter", 1), ("set", 1), ("keys", 1))
"""Workloads and their weights."""
RATES_PER_S = (None, None, 2.0, 10.0)
"""Choices for `Case.rate_per_s`."""
KILL_LOOP_EVERY = 4
"""For third-party systems, every Nth case is a series of rapid kills (`bench.search.kill_loops`)."""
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
        if system != BUILT_IN:
            adapter = find_system(system)
            for reason in filter(None, map(adapter.why_unsupported, default_workload(adapter.why_unsupported).needs)):
                raise UserError(f"there is nothing to check: {reason}")
            nodes, clients, patience = nodes or max(3, adapter.nodes), clients or CLIENTS, patience or adapter.patience
        return cls(nodes or 5, flaw, length_s, visibility, without, system, clients, patience or 1.0, world)

    def case_of(self, seed: int) -> Case:
        case = self._draw(seed)
        schedule = case.schedule if self.clients is None else case.schedule.limited_to(self.clients)
        if self.patience != 1 and self.length_s is None:
            schedule = schedule.stretched(self.patience)
        return msgspec.structs.replace(case, schedule=schedule).with_patience(self.patience).with_disk(self.disk)

    def _draw(self, seed: int) -> Case:
        case = case_of(seed, self.nodes, self.flaw, self.length_s)
        if self.world == "live" or self.system != BUILT_IN:
            faults = (*case.schedule.faults, *disk_faults(random.Random(f"{seed}/disks"), case.schedule))
            schedule = msgspec.structs.replace(case.schedule, faults=_in_order(faults))
            case = msgspec.structs.replace(case, schedule=schedule)
        if self.system == BUILT_IN:
            return case.without(self.without)
        rng, nodes = random.Random(f"{seed}/third-party"), case.schedule.nodes
        if seed % KILL_LOOP_EVERY == 0 and "bulk" in workloads(self.without):
            case = kill_loop_case(seed, self.nodes, self.length_s, workload="bulk")
        elif seed % 2 and self.length_s is None:
            faults = _in_order(SEQUENCES[seed // 2 % len(SEQUENCES)](rng, nodes))
            length_s = max(DEFAULT_LENGTH_S, *(fault.at_s + fault.for_s for fault in faults))
            schedule = Schedule(nodes=nodes, members=nodes, length_s=length_s, faults=faults)
            # Pending writes outlast the partition, and each key is written once, so that every loss shows.
            settings = msgspec.structs.replace(case.settings, client_timeout_s=8.0)
            case = Case(schedule=schedule, settings=settings, seed=seed, workload="keys", rate_per_s=10.0)
        else:
            faults = _in_order((*case.schedule.faults, *extra_faults(rng, case.schedule.length_s)))
            case = msgspec.structs.replace(case, schedule=msgspec.structs.replace(case.schedule, faults=faults))
        return _adapt_to_third_party(case.without(self.without), self.without).on(self.system)


def _in_order(faults: Iterable[AnyAction]) -> tuple[AnyAction, ...]:
    return tuple(sorted(faults, key=lambda fault: fault.at_s))


def _adapt_to_third_party(case: Case, without: frozenset[str]) -> Case:
    """Adapt a case to a system that lacks joins, write deduplication or some client operations."""
    schedule, supported = case.schedule, workloads(without)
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


def schedule_of(seed: int, nodes: int, length_s: float | None = None) -> Schedule:
    """Return the seed's schedule. Its length is random unless given."""
    rng = random.Random(f"{seed}/schedule")
    default_s = rng.choice(LENGTHS_S)
    return generate(rng, nodes, length_s=length_s or default_s)


def case_of(seed: int, nodes: int, flaw: str | None = None, length_s: float | None = None) -> Case:
    rng = random.Random(f"{seed}/workload")
    (workload,) = rng.choices([name for name, _ in WORKLOADS], [weight for _, weight in WORKLOADS])
    return Case(
        schedule=schedule_of(seed, nodes, length_s),
        settings=settings_of(seed),
        seed=seed,
        workload=workload,
        rate_per_s=rng.choice(RATES_PER_S),
        retries=rng.random() < RETRY_PROBABILITY,
        flaw=flaw,
    )
