"""The status of a described node, from the results of its actions `leader`, `members` and `status`."""

import itertools
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from bench.core.status import UNKNOWN_ROLE, NodeStatus
from bench.systems.described.functions import CallError
from bench.systems.described.http import extract, wrong_path
from bench.systems.described.node import DescribedNode
from bench.systems.described.schema import Action, to_jmespath
from bench.systems.protocol import NodePlan
from faults.errors import UserError
from faults.links import LOCALHOST
from faults.unpatched import time

QUERIES = ("leader", "members", "status")
MAY_BE_OMITTED = ("learners", "snapshot_index")
NUMBERS = ("term", "last_index", "commit_index", "applied_index", "snapshot_index")


class StatusReader:
    """Queries the nodes in `running`, and translates the IDs and addresses in their responses into node names."""

    def __init__(
        self,
        actions: Mapping[str, Action],
        peers: Mapping[str, NodePlan],
        running: Mapping[str, DescribedNode],
        unqueried: Mapping[str, str],
    ) -> None:
        """`unqueried` has the roles of the nodes that no client connects to. They count as following the leader."""
        self._unqueried = unqueried
        self._actions, self._peers, self._running = actions, peers, running
        self._names_by_id: dict[str, str] = {}
        """Node names by the ID that each node reports for itself."""
        self._leader_since_s: dict[DescribedNode, float] = {}
        self.wrong_paths: dict[str, tuple[str, str]] = {}
        """The action and the problem, for each node whose last response lacked the key of a plain JSON path."""

    def read(self, node: str, default_members: tuple[str, ...], key: str | None = None) -> NodeStatus | None:
        """Return the node's status, or None if a query fails. Raises UserError for a bug in the description.

        In a sharded system, the leader is that of `key`.
        """
        running = self._running[node]
        try:
            role = self._unqueried.get(node)
            reported: dict[str, Any] = {"leader": False, "role": role} if role else self._query(running, key)
            numbers: dict[str, Any] = {name: int(reported.get(name) or 0) for name in NUMBERS}
        except UserError:
            raise
        except (CallError, msgspec.MsgspecError, ValueError, TypeError) as error:
            running.last_query = str(error)
            self._leader_since_s.pop(running, None)
            return None
        if reported.get("own_id") is not None:
            self._names_by_id[str(reported["own_id"])] = node
        leader = self._leader_in(reported.get("leader"), node)
        role = UNKNOWN_ROLE if leader is None else "Leader" if leader == node else "Follower"
        members = sorted(set(self.nodes_in(reported["members"]))) if "members" in reported else default_members
        is_inferred = {"leader": reported.get("leader") is False, "addresses": "members" not in reported}
        is_inferred |= {"learners": "learners" not in reported, "applied_index": node in self._unqueried}
        return NodeStatus(
            name=node,
            role=str(reported.get("role") or role).capitalize() if "role" in reported else role,
            leader=leader,
            addresses={name: str(self._peers[name].peer) for name in members},
            learners=tuple(sorted(set(self.nodes_in(reported.get("learners"))))),
            inferred=tuple(filter(is_inferred.__getitem__, is_inferred)),
            **numbers,
        )

    def _query(self, running: DescribedNode, key: str | None) -> dict[str, Any]:
        """Return the reported values by field. An action without JSON paths gives the field of its own name."""
        reported = {}
        self.wrong_paths.pop(running.name, None)
        for name in filter(self._actions.__contains__, QUERIES):
            action = self._actions[name]
            result = running.perform(action, key=key if name == "leader" else None)
            if name != "members":
                running.last_query = f"the query for the {name} returned {result!r:.100}"
            if not action.paths:
                reported[name] = result
                continue
            content = result if isinstance(result, bytes) else msgspec.json.encode(result, enc_hook=str)
            for field, path in action.paths.items():
                reported[field] = extract(content, path)
                is_due = reported[field] is None and field not in MAY_BE_OMITTED and to_jmespath(path) != path
                # JMESPath returns None both for null and for a missing key.
                if is_due and extract(re.sub(rb":\s*null", b":0", content), path) is None:
                    self.wrong_paths[running.name] = name, wrong_path(field, path, content)
        return reported

    def _leader_in(self, reported: object, node: str) -> str | None:
        """Return the leader's name. If nodes report only whether they lead, followers follow the newest leader."""
        named = (node if reported else None) if isinstance(reported, bool) else next(self.nodes_in(reported), None)
        if named == node:
            self._leader_since_s.setdefault(self._running[node], time.monotonic())
        else:
            self._leader_since_s.pop(self._running[node], None)
        if reported is not False:
            return named
        leaders = {running: at_s for running, at_s in self._leader_since_s.copy().items() if running.process.alive}
        return max(leaders, key=leaders.__getitem__).name if leaders else None

    def nodes_in(self, result: object) -> Iterator[str]:
        """Yield the nodes whose ID, name, own host or own port number occurs in the result of a query."""
        text = result.decode(errors="replace") if isinstance(result, bytes) else str(result)
        owners: dict[str, set[str]] = defaultdict(set)
        for peer in self._peers.values():
            for part in itertools.chain(*peer.ports.values(), [peer.proxy.port]):
                owners[str(part)].add(peer.name)
        known = {part: names.pop() for part, names in owners.items() if len(names) == 1 and part != LOCALHOST}
        known |= {name: name for name in self._peers} | self._names_by_id
        return (known[word] for word in (text.strip(), *re.findall(r"[\w.-]+", text)) if word in known)
