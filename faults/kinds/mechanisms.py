"""The processes, disks and links on which faults act. The live and the simulated backend each implement them.

Methods take node names, not roles. A backend implements the optional ones only for the faults that it supports.
"""

import abc
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple, Protocol

from faults.active import ActiveFaults
from faults.links import Address, Link, LinkProxy, LinkState
from faults.nodes import DOWN, HEALTHY, Damage, NodeState

UNCOUNTED = "the bench cannot count all traffic of refused, closed or permanently silent connections"
"""The `Hits.missed` of a fault whose count of 0 proves nothing."""


class Hits(NamedTuple):
    """A measure of what a fault has affected, such as 12 messages."""

    amount: int
    unit: str
    missed: str = ""
    """Why the fault could not have had its effect, and what to change. Empty if it could."""
    by_chance: bool = False
    """Whether the fault had no effect only because nothing happened meanwhile, as is normal in a random schedule."""
    is_counted: bool = True
    """False if the fault may have affected traffic that `amount` lacks."""


class Launch(NamedTuple):
    """How to start an application: its command, extra environment variables, and working folder."""

    command: tuple[str, ...]
    env: Mapping[str, str]
    folder: str
    unset: Collection[str] = ()
    """The environment variables that it does not inherit from the bench."""


class RunningProgram(Protocol):
    """The process of an application or a node, across all its restarts."""

    is_finished: bool
    """Whether the test of an application is over, so that it must not start again. Always false for a node."""

    @property
    def pid(self) -> int | None: ...

    @property
    def exit_code(self) -> int | None:
        """The program's exit status, or None while it runs."""

    def lines(self) -> Sequence[str]:
        """Return the program's output lines. The sequence grows as the program prints more."""

    def describe(self) -> str:
        """Return the program's state and last output line, for use in a timeout message."""

    def why_clock_jump_missed(self) -> str | None:
        """Return why the jump of the program's wall clock does not reach its processes, or None if it does."""

    def accept_exit(self) -> None:
        """Mark an application's past exit as expected, so that it does not fail the run. No effect on a node."""

    def check(self) -> None:
        """Raise an error, once, if the program has exited on its own with a non-zero status."""


class Processes(abc.ABC):
    """The processes of a cluster's nodes and applications. Changing `faults` stops, pauses or restarts them."""

    def __init__(self, nodes: Iterable[str], members: Iterable[str]) -> None:
        self.faults = ActiveFaults(nodes, HEALTHY, self._enforce_all)
        self.starts = Counter[str]()
        self.founders = set(members)
        """The nodes that bootstrap the cluster if they have no data. A node that was wiped is no longer one."""

    @property
    def applications(self) -> Mapping[str, RunningProgram]:
        """The user's programs by name. They can be killed, shut down, paused and started like nodes."""
        return {}

    def program(self, name: str) -> RunningProgram:
        """Return the program of the application or node `name`. Only the live backend implements this."""
        raise NotImplementedError

    def add_application(self, name: str, launch: Launch) -> None:
        """Register an application and its links without starting it. It replaces an earlier one of that name."""
        raise NotImplementedError

    def finish_application(self, name: str) -> None:
        """Kill the application permanently, so that healing its faults does not restart it."""
        raise NotImplementedError

    def _enforce_all(self, previous: Mapping[str, NodeState]) -> None:
        for node, state in previous.items():
            self._enforce(node, state, self.faults.states[node])

    @abc.abstractmethod
    def _enforce(self, node: str, previous: NodeState, state: NodeState) -> None:
        """Apply a change in the node's active faults."""

    @abc.abstractmethod
    def exists(self, node: str) -> bool:
        """Return whether the node has a process or is about to get one."""

    @abc.abstractmethod
    def is_running(self, node: str) -> bool:
        """Return whether the node is neither down nor paused."""

    def has_debugger(self, node: str) -> bool:
        """Return whether a debugger is attached that would intercept the signals of a pause."""
        return False

    @abc.abstractmethod
    def responds(self, node: str) -> bool:
        """Return whether the node responds to requests. Raises DidNotStartError if the node has failed to start."""

    @abc.abstractmethod
    def address(self, node: str) -> str:
        """Return the address that the node advertises to its peers."""

    @abc.abstractmethod
    def start(self, node: str) -> None:
        """Start the node, unless it is already running or a fault keeps it down."""

    def restart(self, nodes: Sequence[str]) -> None:
        """Kill all of these nodes, and then start those that no other fault keeps down."""
        self.faults.add(nodes, DOWN)
        self.faults.remove(nodes, DOWN)

    @abc.abstractmethod
    def stop_gracefully(self, nodes: Sequence[str]) -> None:
        """Shut running nodes down gracefully, all at the same time, and wait for them to exit."""

    @abc.abstractmethod
    def reap(self) -> list[str]:
        """Record which nodes have exited, and return those that are down and will not restart automatically."""

    def settle(self, nodes: Iterable[str]) -> None:  # noqa: B027
        """Wait until nodes that are exiting are gone. Record signals from the user, such as a kill -9, as faults."""

    def supervised(self) -> AbstractContextManager[None]:
        """During the block, restart real nodes that crash. Outside it, a crash makes waits raise NodeCrashedError."""
        return nullcontext()

    @abc.abstractmethod
    def killed_during_fsync(self, node: str) -> AbstractContextManager[Callable[[], bool]]:
        """Kill the node during its next fsync, and keep it down until the block ends.

        The block's value is a function that returns whether the node has been killed.
        """

    def halt(self, nodes: Collection[str], *, spare_helpers: bool = False) -> None:  # noqa: B027
        """Freeze nodes at one instant, before they are killed or paused one by one, which takes time.

        With `spare_helpers`, processes that were just forked run on until the kill, as they would after `kill -9 PID`.
        """

    @abc.abstractmethod
    def set_version(self, node: str, system: str | None = None) -> None:
        """Make the node run the version `system` from its next start on; by default, the last configured version."""

    def moved(self, node: str, for_s: float) -> AbstractContextManager[None]:
        """Restart the node at a new address, and send join requests for it for `for_s` seconds.

        The old address is unreachable until the block ends.
        """
        raise NotImplementedError

    def joined_at_wrong_address(self, node: str, for_s: float) -> AbstractContextManager[Callable[[], bool]]:
        """For `for_s` seconds, request that the cluster add the node at an address that nobody can reach yet.

        The address works once the block ends. Yields a function that returns whether a leader may have accepted it.
        """
        raise NotImplementedError


class Disks(abc.ABC):
    """The data of a cluster's nodes. Change it only while its node is down."""

    copied: frozenset[str] = frozenset()

    @abc.abstractmethod
    def compacts_after(self) -> int | None:
        """Return the number of writes between two compactions of the log, if it is known."""

    @abc.abstractmethod
    def copy(self, node: str) -> None:
        """Back up the node's data for a later `restore`, replacing any earlier copy, and add the node to `copied`."""

    @abc.abstractmethod
    def restore(self, node: str) -> None:
        """Roll the node's data back to the backup that `copy` has made."""

    @abc.abstractmethod
    def wipe(self, node: str) -> None:
        """Delete all of the node's data."""

    def prepare_full_disk(self, node: str) -> None:  # noqa: B027
        """Prepare the node for a `FullDisk`. A real node restarts if its writes are not intercepted yet."""

    def expect_power_loss(self, node: str) -> None:  # noqa: B027
        """Prepare for a power loss: finish saving the synced content to which the node's files will revert."""

    def discard_unsynced(self, node: str) -> Hits:
        """Discard the node's unsynced writes, and count their bytes. In the simulator, the kill discards them."""
        return Hits(0, "unsynced byte")

    def hits(self, node: str) -> Mapping[str, int] | None:
        """Count the disk calls that faults have affected, keyed "slow", "failed" and "full". Return None if unknown."""
        return None

    def state(self, node: str) -> object:
        """Return a digest of the node's data, for detecting changes, or None if the backend has none."""
        return None

    def prepare_deletion(self, node: str, kind: str) -> Callable[[], None]:
        """Return a function that deletes the node's files of a `kind` such as "log", or raise UserError."""
        raise NotImplementedError

    def damage(self, node: str, damage: Damage, pattern: str) -> int:
        """Corrupt a file of the node that matches the glob `pattern`. Return the number of damaged bytes, or 0."""
        raise NotImplementedError


class Links(abc.ABC):
    """The directed links between a cluster's nodes, and from its clients."""

    @property
    @abc.abstractmethod
    def faults(self) -> ActiveFaults[Link, LinkState]:
        """The active faults of all links. With real processes, this is available only once the cluster is open."""

    @abc.abstractmethod
    def count_hits(self, links: Sequence[Link], effect: LinkState) -> Callable[[Sequence[Link]], Hits]:
        """Start counting the traffic that a fault affects. Return a function that reads the count for given links."""

    @abc.abstractmethod
    def reset(self, links: Collection[Link]) -> int:
        """Reset the links' open connections, discard the bytes in flight, and return the number of connections."""

    def strand(self, links: Collection[Link]) -> Callable[[Collection[Link]], None]:
        """Blackhole the links' open connections, but not new ones. Return a function that heals given links."""
        raise NotImplementedError

    def powered_off(self, node: str) -> AbstractContextManager[None]:
        """Drop the node's packets during the block, so that peers do not see a kill close its connections."""
        return nullcontext()

    def ports(self, node: str) -> list[str]:
        """Return the names of the ports at which other nodes reach this one."""
        return []

    def link_proxies(self) -> list[LinkProxy]:
        raise NotImplementedError

    def ports_on(self, link: Link) -> list[str]:
        """Return the names of the ports used by connections between the link's two endpoints."""
        return []

    @abc.abstractmethod
    def client_routes(self, node: str) -> dict[str, tuple[Address, Address]]:
        """Map each port's name to the address at which the node listens, and the one that clients should dial.

        The main client port is first. Raises UnsupportedError in the simulator.
        """


class Mechanisms:
    """The processes, disks and links of a real or simulated cluster, on which faults act."""

    processes: Processes
    disks: Disks
    links: Links
