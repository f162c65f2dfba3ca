"""Node aliases such as ``old_leader``. They replace node names, because a replay may elect another leader."""

import re
from collections.abc import Callable, Collection
from functools import partial

from msgspec.structs import replace

from bench.core import steps
from bench.core.steps import NODE_FIELD, AwaitLeader, PickFollower, Step


class NodeAliases:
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
            self._add_step(PickFollower(alias, (*self._aliases.values(), *self._fixed)))
            self._aliases[node] = alias
        return self._aliases.get(node, node)

    def elect(self, leader: str, other_than: str | None, for_s: float | None, rivals: Collection[str]) -> None:
        """Add an `AwaitLeader` step with `other_than` and `for_s`, and give `leader` that step's new alias.

        The nodes in `rivals` lose their aliases, because one of them may win on replay.
        """
        self._leaders += 1
        alias = f"leader_{self._leaders}"
        self._add_step(AwaitLeader(alias, other_than and self.of(other_than), for_s))
        self.release([leader, *rivals])
        self._aliases[leader] = alias

    def release(self, nodes: Collection[str]) -> None:
        """Remove the aliases of these nodes. Each gets a follower alias when a step next mentions it."""
        for node in nodes:
            self._aliases.pop(node, None)

    def with_short_aliases(self, step: Step) -> Step:
        """Return the step with simpler aliases, such as ``leader`` for ``leader_1`` if the run had only one leader."""
        short = {}
        if self._leaders == 1:
            short["leader_1"] = "leader"
        if self._leaders == 2:
            short |= {"leader_1": "old_leader", "leader_2": "new_leader"}
        if self._followers == 1:
            short["follower_1"] = "follower"
        if isinstance(step, AwaitLeader | PickFollower):
            step = replace(step, part=short.get(step.part, step.part))
        return renamed(step, lambda alias: short.get(alias, alias))


def renamed(step: Step, rename: Callable[[str], str]) -> Step:
    """Return the step with `rename` applied to each node that it refers to."""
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
            words = (NODE_FIELD.sub(partial(_renamed_field, rename), word) for word in step.command)
            return replace(step, command=tuple(words))
        case AwaitLeader():
            return replace(step, other_than=step.other_than and rename(step.other_than))
        case PickFollower():
            return replace(step, other_than=tuple(map(rename, step.other_than)))
        case (
            steps.StartClients() | steps.StopClients() | steps.AwaitConvergence() | steps.AwaitDeadline() | steps.Wait()
        ):
            return step
    return replace(step, node=rename(step.node))


def _renamed_field(rename: Callable[[str], str], field: re.Match[str]) -> str:
    return f"{{{field['port']}:{rename(field['node'])}}}"
