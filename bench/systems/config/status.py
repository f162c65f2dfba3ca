"""Queries for a third-party node's status, such as its leader and members, as its system config defines them."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from bench.core.status import UNKNOWN_ROLE, NodeStatus
from bench.systems.config.definition import Definition
from bench.systems.config.functions import CallError
from bench.systems.config.http import extract, wrong_path
from bench.systems.config.node import ConfiguredNode
from bench.systems.config.schema import NUMBERS, QUERIES, SystemConfig, to_jmespath
from bench.systems.config.templates import fields_in
from bench.systems.protocol import NodePlan
from faults.errors import UserError
from faults.links import LOCALHOST
from faults.unpatched import time

MAY_BE_OMITTED = ("learners", "snapshot_index")
"""The fields that a response may omit although their JSON path is correct."""
ADDRESS_OR_ID = re.compile(r"(?=.*[1-9])\w[\w.:/@-]{0,79}")
"""One word with a digit other than 0. That excludes the usual reports of no leader: 0, -1, null, or an error."""


class StatusReader:
    """Queries the nodes in `running`, and translates the IDs and addresses in their responses into node names."""

    def __init__(
        self, definition: Definition, peers: Mapping[str, NodePlan], running: Mapping[str, ConfiguredNode]
    ) -> None:
        self._definition = definition
        self._peers = peers
        self._running = running
        self._names_by_id: dict[str, str] = {}
        """Node names by the ID that each node reports for itself."""
        self._first_number = _first_number(definition.config)
        self._leader_since_s: dict[str, float] = {}
        """When each node first reported itself leader. A restart or pause must not make an old primary the newest."""

    def read(self, node: str, default_members: tuple[str, ...], key: str | None = None) -> NodeStatus | None:
        """Return the node's status, or None if a query fails. Raises UserError for a bug in the system config.

        In a sharded system, the leader is that of `key`. `default_members` apply if the node reports no members.
        """
        running = self._running[node]
        try:
            reported = self._query(running, key)
            numbers: dict[str, Any] = {name: int(reported.get(name) or 0) for name in NUMBERS}
        except UserError:
            raise
        except (CallError, msgspec.MsgspecError, ValueError, TypeError) as error:
            running.last_query = str(error)
            is_client_error = isinstance(error, CallError) and error.response.is_client_error
            running.status_error = str(error) if is_client_error else ""
            running.claims_to_lead = False
            return None
        running.status_error = ""
        if reported.get("own_id") is not None:
            self._names_by_id[str(reported["own_id"])] = node
        leader = self._leader_in(reported.get("leader"), node)
        running.last_members = f"the query for the members returned {reported.get('members')!r:.100}"
        members = sorted(set(self.nodes_in(reported["members"]))) if "members" in reported else default_members
        shard = set(self.nodes_in(reported.get("leader"))) if key else set()
        return NodeStatus(
            name=node,
            role=_role(reported, node, leader),
            leader=leader,
            unknown_leader="" if leader else _address_or_id(reported.get("leader")),
            advertised_leader=self._advertised_leader(running),
            replicas=tuple(sorted(shard - {leader})),
            addresses={name: str(self._peers[name].peer) for name in members},
            learners=tuple(sorted(set(self.nodes_in(reported.get("learners"))))),
            inferred=self._inferred_fields(reported, node),
            **numbers,
        )

    def _advertised_leader(self, running: ConfiguredNode) -> str | None:
        action = self._definition.actions.get("advertised_leader")
        if action is None:
            return None
        try:
            result = running.perform(action)
        except CallError as error:  # The node's own role still counts: a primary accepts writes without its Sentinel.
            return f"no node ({error})"
        if result is None:
            return None
        return next(self.nodes_in(result), _as_text(result)[:100] or "no node")

    def _inferred_fields(self, reported: Mapping[str, Any], node: str) -> tuple[str, ...]:
        is_inferred = {
            "leader": reported.get("leader") is False,
            "addresses": "members" not in reported,
            "learners": "learners" not in reported,
            "applied_index": node in self._definition.without_clients,
        }
        return tuple(field for field in is_inferred if is_inferred[field])

    def _query(self, running: ConfiguredNode, key: str | None) -> dict[str, Any]:
        """Run the node's status queries, and return the values by status field.

        `key` selects a shard. The result of a query without JSON paths is stored under the query's name.
        """
        if running.name in self._definition.without_clients:  # Such a node gets no queries, and never leads.
            return {"leader": False, "role": running.plan.role}
        reported = {}
        running.wrong_path = None
        for name in QUERIES:
            action = self._definition.actions.get(name)
            if action is None:
                continue
            result = running.perform(action, key=key if name == "leader" else None)
            if name != "members":
                running.last_query = f"the query for the {name} returned {result!r:.100}"
            if not action.paths:
                reported[name] = result
                continue
            content = result if isinstance(result, bytes) else msgspec.json.encode(result, enc_hook=str)
            for field, path in action.paths.items():
                reported[field] = extract(content, path)
                if reported[field] is None and field not in MAY_BE_OMITTED and _lacks_key(content, path):
                    running.wrong_path = name, wrong_path(field, path, content)
        return reported

    def _leader_in(self, reported: object, node: str) -> str | None:
        """Return the leader's name, given the leader ID, address or is-leader flag that `node` has `reported`.

        If the flag is False, returns the live node that most recently became leader. Returns None if no node matches.
        """
        named = node if reported is True else None
        if not isinstance(reported, bool):
            named = next(self.nodes_in(reported), None) or self._node_numbered(reported)
        if named == node:
            self._leader_since_s.setdefault(node, time.monotonic())
        else:
            self._leader_since_s.pop(node, None)
        self._running[node].claims_to_lead = named == node
        return self._newest_leader() if reported is False else named

    def _node_numbered(self, reported: object) -> str | None:
        """Return the node whose number is the whole of `reported`. IDs that the nodes report themselves override it."""
        if self._first_number is None or self._names_by_id:
            return None
        names = {str(number): name for number, name in enumerate(self._peers, self._first_number)}
        return names.get(_as_text(reported).strip('"'))

    def _newest_leader(self) -> str | None:
        nodes = list(self._running.values())  # Other threads start nodes.
        leaders = [running.name for running in nodes if running.claims_to_lead and running.process.alive]
        return max(leaders, key=lambda node: self._leader_since_s.get(node, 0.0), default=None)

    def nodes_in(self, result: object) -> Iterator[str]:
        """Yield the nodes whose ID, name, own host or own port number occurs in the result of a query."""
        text = _as_text(result)
        known = self._names_by_address_part() | {name: name for name in self._peers} | self._names_by_id
        words = (text, *re.findall(r"[\w.-]+", text))
        return (known[word] for word in words if word in known)

    def _names_by_address_part(self) -> dict[str, str]:
        owners: dict[str, set[str]] = defaultdict(set)
        for peer in self._peers.values():
            for host, port in peer.ports.values():
                owners[host].add(peer.name)
                owners[str(port)].add(peer.name)
            for public in (peer.proxy, *peer.proxies.values()):
                owners[str(public.port)].add(peer.name)
        return {part: names.pop() for part, names in owners.items() if len(names) == 1 and part != LOCALHOST}


def _first_number(config: SystemConfig) -> int | None:
    """Return 1 if the nodes get their numbers from `{n}`, 0 if from `{ordinal}`, and None for both or neither."""
    used = fields_in(msgspec.to_builtins(config))
    if ("n" in used) == ("ordinal" in used):
        return None
    return 1 if "n" in used else 0


def _as_text(result: object) -> str:
    text = result.decode(errors="replace") if isinstance(result, bytes) else str(result)
    return text.strip()


def _address_or_id(result: object) -> str:
    text = _as_text(result).strip('"')
    return text if ADDRESS_OR_ID.fullmatch(text) else ""


def _role(reported: Mapping[str, Any], node: str, leader: str | None) -> str:
    if reported.get("role"):
        return str(reported["role"]).capitalize()
    if leader is None:
        return UNKNOWN_ROLE
    return "Leader" if leader == node else "Follower"


def _lacks_key(content: bytes, path: str) -> bool:
    """Return whether a path such as ``a.b`` is absent from the JSON, and not just null. False for other JMESPath."""
    is_plain = to_jmespath(path) != path
    if not is_plain:
        return False
    without_nulls = re.sub(rb":\s*null", b":0", content)
    return extract(without_nulls, path) is None
