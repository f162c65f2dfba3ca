"""Generates a random case from each seed."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from bench.backends.live.capabilities import unsupported_here, why_unsupported_here
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.cluster.round_engine.sweep import Sweep
from bench.core.case import Case, LoadSize, NodeSettings, Rounds, Settings
from bench.core.verdict import Visibility
from bench.runs.round_files import check_unsupported
from bench.scenarios.rounds import Round
from bench.search.order import plan_rounds
from bench.search.selection import CHECKSUM_ROUNDS, RoundSpec, fitting, select_rounds
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from bench.workloads import default_workload, supported_workloads
from faults.disk.data_loss import DiskModel
from faults.errors import UserError
from faults.phrases import counted

SIZES = (3, 3, 5, 3, 3, 4, 3)
"""Cluster sizes, assigned to seeds in rotation."""
FULL_DISK_EVERY = 4
"""One case in this many can fill a disk. That slows every write, so these cases use the smallest cluster.

With five nodes reconnecting during a partition, intercepted writes were slow enough to cause an outage.
"""
FULL_DISK_EVERY_IN_SWEEPS = 3
"""The same for a search of sweeps alone. A full disk is the fault of almost a third of their steps."""
START_ROUND_EVERY = 4
"""One case in this many begins with a startup round."""
WRITERS = (6, 6, 12, 32)
VALUE_BYTES = (0, 600, 5000)
"""Choices for `LoadSize.value_bytes`. The larger values span a disk's sector and a page."""


class SearchSpace(NamedTuple):
    """The parameters from which a search generates each seed's case. Call `with_rounds` before `case_of`."""

    seeded_bug: str | None = None
    visibility: Visibility = Visibility.TRACES
    without: frozenset[str] = frozenset()
    """Capabilities that cases must not require (`bench.core.capabilities`)."""
    system: SystemSpec = DEFAULT_SYSTEM
    timeout_scale: float = 1.0
    disk: DiskModel | None = None
    left_out: frozenset[str] = frozenset()
    """The faults that the user has excluded."""
    rounds: tuple[RoundSpec, ...] = ()
    modifiers: tuple[str, ...] = ()
    sizes: tuple[int, ...] = SIZES
    workloads: tuple[str, ...] = ()
    """The workloads with the same checks as the system's default workload."""
    settings: tuple[str, ...] = ()
    """The fields of `NodeSettings` that affect the system."""

    @property
    def sweeps(self) -> list[RoundSpec]:
        return [spec for spec in self.rounds if spec.is_sweep]

    def with_selection(
        self, names: Sequence[str], known: Mapping[str, Round], faults: Sequence[str], nodes: int | None
    ) -> SearchSpace:
        """Return a copy with the runnable rounds that --rounds (`names`) and --faults select. Raises UserError."""
        opted_in = [*faults, *CHECKSUM_ROUNDS] if self.system.definition.checksummed_files else faults
        round_names = [name for name in names if not (name.startswith("-") and name[1:] in MODIFIERS)]
        return self.with_rounds(select_rounds(round_names, known, opted_in), nodes, names)

    def with_rounds(self, rounds: Iterable[Round], nodes: int | None = None, named: Sequence[str] = ()) -> SearchSpace:
        """Return a copy with the `rounds` and modifiers that can run here. Raises UserError if no round can.

        `nodes` fixes the cluster size. `named` has the words of --rounds: a round or a family in it runs even if the
        system config lists it as unsupported, and a modifier with a minus is left out.
        """
        system = self.system.definition
        without = unsupported_here(self.system)
        if self.seeded_bug and "seeded_bugs" in without:
            raise UserError(f"cannot seed a bug into {self.system}: --seeded-bug works only with the bundled node")
        if reason := system.why_nothing_to_check():
            raise UserError(f"there is nothing to check: {reason}")
        check_unsupported(system)
        system.check_size(nodes or system.nodes)
        supported = [
            RoundSpec(
                round_.name, round_.weight or 1, round_.place, round_.minimum, round_.needs, isinstance(round_, Sweep)
            )
            for round_ in rounds
            if round_.name in named
            or round_.family in named
            or not any(map(system.why_unsupported, round_.config_names))
        ]
        usual_sizes = SIZES[:1] if supported and all(spec.is_sweep for spec in supported) else SIZES
        sizes = [nodes or len(system.roles) or max(size, system.nodes) for size in usual_sizes]
        system.check_size(max(sizes))
        runnable = fitting(supported, max(sizes), without | self.left_out)
        if not runnable:
            raise UserError(f"no round is left to run: {self._why_not_runnable(supported, without)}")
        default = default_workload(system)
        workloads = supported_workloads(system) or [default]
        return self._replace(
            without=without,
            rounds=tuple(runnable),
            modifiers=tuple(
                name
                for name, modifier in MODIFIERS.items()
                if (without | self.left_out).isdisjoint(modifier.needs)
                and not (f"-{name}" in named or system.why_unsupported(name))
            ),
            sizes=tuple(size for size in sizes if fitting(runnable, size)),
            workloads=tuple(workload.name for workload in workloads if workload.checks == default.checks),
            settings=tuple(filter(system.uses_setting, NodeSettings.__struct_fields__)),
        )

    def _why_not_runnable(self, rounds: Sequence[RoundSpec], without: Collection[str]) -> str:
        """Return why the first of these rounds cannot be run, and what to change."""
        if not rounds:
            return "check --rounds, and `unsupported` in the system config"
        example = rounds[0]
        for need in example.needs:
            if reason := why_unsupported_here(need, self.system):
                return f"for {example.name}, {reason}"
        if "workload" in without and "workload" in example.needs:
            return f"{example.name} writes, but a round for a cluster without data must declare needs_writes=False"
        for need in example.needs:
            if need in self.left_out:
                return f"{example.name} needs {need}, which --faults leaves out"
            if need in without:
                return f"for {example.name}, {self.system.definition.why_unsupported(need)}"
        parity = ", and an odd number" if "odd_size" in example.needs else ""
        return f"{example.name} needs at least {counted(example.minimum, 'node')}{parity}; change --nodes"

    def _size_of(self, seed: int) -> int:
        return self.sizes[seed % len(self.sizes)]

    def _can_fill_disk(self, seed: int) -> bool:
        """Return whether this seed's case may include a full-disk fault.

        In each block of `FULL_DISK_EVERY` consecutive seeds, only the last seed that gets the smallest cluster may.
        """
        every = FULL_DISK_EVERY_IN_SWEEPS if all(spec.is_sweep for spec in self.rounds) else FULL_DISK_EVERY
        rest = range(seed, seed - seed % every + every)
        return [other for other in rest if self._size_of(other) == min(self.sizes)] == [seed]

    def starts_under_fault(self, seed: int) -> bool:
        """Return whether this seed's case injects a fault before its nodes have started."""
        return any(spec.place == "start" for spec in _with_one_start(seed, self.rounds))

    def case_of(self, seed: int) -> Case:
        rng = random.Random(f"{seed}/life")  # Another text would give every seed another case.
        size = self._size_of(seed)
        rounds = fitting(self.rounds, size)
        if size > min(self.sizes):  # A sweep tests one node, so more of them would only slow it down.
            rounds = [spec for spec in rounds if not spec.is_sweep] or rounds
        if not self._can_fill_disk(seed):
            rounds = fitting(rounds, size, ["full_disk"]) or rounds
        return Case(
            system=str(self.system),
            seeded_bug=self.seeded_bug,
            seed=seed,
            settings=self._settings(rng).with_timeout_scale(self.timeout_scale).with_disk(self.disk),
            workload=rng.choice([name for name in self.workloads if name != "keys"] or self.workloads),
            body=Rounds(
                nodes=size,
                load=LoadSize(rng.choice(WRITERS), rng.choice(VALUE_BYTES)),
                left_out=tuple(sorted(self.left_out)),
                rounds=plan_rounds(seed, _with_one_start(seed, rounds)),
            ),
        )

    def _settings(self, rng: random.Random) -> Settings:
        """Return random short timeouts and frequent snapshots, omitting node settings that the system ignores."""
        drawn: dict[str, Any] = {
            "snapshot_threshold": rng.choice((50, 100)),
            "trailing_logs": rng.choice((3, 20)),
            "snapshot_interval_s": 0.3,
            "entries_per_message": rng.choice((3, 64)),
            "snapshot_chunk_bytes": rng.choice((10_000, 128 * 1024)),
        }
        drawn = {name: value for name, value in drawn.items() if name in self.settings}
        if "heartbeat_timeout_s" in self.settings:
            drawn["heartbeat_timeout_s"] = rng.choice((0.3, 0.4, 0.5))
        return Settings(client_timeout_s=rng.choice((2.0, 4.0)), node=NodeSettings(**drawn))


def _with_one_start(seed: int, rounds: Sequence[RoundSpec]) -> list[RoundSpec]:
    """Drop the rounds that act during the cluster's startup, except at most one, which the seed selects."""
    starts = [spec for spec in rounds if spec.place == "start"]
    others = [spec for spec in rounds if spec.place != "start"]
    turn, position = divmod(seed, START_ROUND_EVERY)
    if starts and (position == 1 or not others):
        return [starts[turn % len(starts)], *others]
    return others
