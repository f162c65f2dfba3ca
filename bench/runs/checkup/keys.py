"""The requests by which a checkup tries the reads and writes of a key-value store.

They bypass the history, so that the checkup may roll the store back without misleading any check.
"""

import secrets
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from typing import NamedTuple

import msgspec

from bench.core.errors import DidNotStartError, WaitTimeoutError
from bench.core.operations import Access, Outcome, Request, Response
from bench.live.backend import LiveCluster
from bench.runs.checkup.results import StepError
from bench.systems.described.http import DescribedConnection, templates_of
from bench.systems.described.system import DescribedSystem
from bench.text.phrases import short
from bench.workloads.key_value.requests import Cas, Freshness, Get, Put
from faults.phrases import listed

LARGE_VALUE_BYTES = 10_000
"""The size of the largest values that a search writes."""
SERVING_TIMEOUT_S = 5.0
"""The wait for a request to a cluster that has just served another one. It covers an election."""
LOOK_AGAIN_S = 2.0
LATE_VALUE = (
    "the description addresses the right key, and the read was stale. If the store promises linearizable reads, "
    "that is its bug: it acknowledges a write before applying it, or reads an old copy. Otherwise make `get` ask "
    'for a fresh read, or set consistency = "eventual"'
)
NOT_FORMED = (
    "see in the response and the log what the nodes wait for. If a node needs a command after each start, "
    "as to reconnect to its peers, make that a `started` action. If the cluster is only slow, raise `patience`"
)


class Exchange(NamedTuple):
    """One request to one node, and its response."""

    node: str
    response: Response
    lines: tuple[str, str]
    """The request and the response as they were sent, for the user."""
    body: bytes
    """The body of a successful HTTP response."""

    @property
    def ok(self) -> bool:
        return self.response.outcome is Outcome.OK


Advice = Callable[[Sequence[Exchange], Exchange], str]
"""Returns what to change, given the responses of all nodes and one that has a wrong value."""


class KeyProbe:
    """Writes and reads one key. Each public method returns a summary, or raises StepError.

    `on_wait` is called with the reason each time that a request must be repeated.
    """

    def __init__(self, cluster: LiveCluster, system: DescribedSystem, on_wait: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._system = system
        self._definition = system.definition
        self._on_wait = on_wait
        self._nodes = cluster.backend.with_clients(cluster.nodes)
        self.key = f"doctor-{secrets.token_hex(2)}"
        """It is new even in a store whose data outlives its cluster."""
        self.value = ""
        """The key's newest value."""

    # Steps

    def write(self, value: str, on: Sequence[str] = (), advice: str = "") -> str:
        """Set the key on the first node that acknowledges, of all nodes or of those named by `on`."""
        if not advice and self._is_http("put"):
            advice = self._at("put", "correct the path, method or body of [put]; for another status, set ok_statuses")
        advice = advice or self._at("put", "make `connect` and `put` succeed on at least one node")
        problem = f"no node acknowledged a write of {len(value)} bytes"
        if on:
            problem = f"{listed(on)} did not acknowledge a write"
        *_, write = self._until_served(Put(self.key, value), problem, advice, nodes=on)
        self.value = value
        return f"{write.node} acknowledged {self.key} = {short(value)}"

    def try_reads(self) -> str:
        """Read the key on every node, then a missing key, and then a large value that has replaced the first."""
        readers = self._expect(self._read(self.key), self.value, self._why_misread)
        self._expect(self._read(f"{self.key}-missing"), None, self._why_not_missing, SERVING_TIMEOUT_S)
        self.write(secrets.token_hex(LARGE_VALUE_BYTES // 2))
        self._expect(self._read(self.key), self.value, self._why_not_replaced)
        summary = f"{listed(readers)} returned the value"
        if refusing := [node for node in self._nodes if node not in readers]:
            summary += f", and {listed(refusing)} refused"
        return f"{summary}; a missing key and a large value are right too"

    def try_compare_and_set(self) -> str:
        """Write with the key's version, which must succeed, and then with the same version again, which must not."""
        exchanges = self._until_served(self._read(self.key), "no node served a read", self._read_advice())
        read = next(exchange for exchange in exchanges if exchange.ok)
        version = read.response.modify_index
        if version is None:
            fix = "correct the JSON path `index`" if self._is_http("get") else "make `get` return (value, version)"
            raise _failure("the read has no version", self._at("get", fix), [read])

        if self._is_http("cas"):
            advice = "make [cas] compare the key's version with {expected}, and correct `mismatch` or `succeeded`"
        else:
            advice = "make `cas` write only if the key's version is `expected`, and return None otherwise"
        advice = self._at("cas", advice)
        problem = "no node served a compare-and-set"
        *_, current = self._until_served(Cas(self.key, "compared", version), problem, advice, SERVING_TIMEOUT_S)
        if not current.ok:
            raise _failure("a compare-and-set with the key's current version was refused", advice, [read, current])
        self.value = "compared"
        problem = "no node reported the mismatch of an outdated version"
        *_, outdated = self._until_served(Cas(self.key, "outdated", version), problem, advice, SERVING_TIMEOUT_S)
        if outdated.ok:
            raise _failure("a compare-and-set with an outdated version was acknowledged", advice, [current, outdated])
        return "the current version is accepted, and an outdated one is refused"

    def expect_after_restart(self, value: str, advice: str) -> None:
        """Wait until the nodes serve again. Raise StepError with `advice` if they return another value or none."""
        read = self._read(self.key)
        exchanges = self._repeat(read, self._nodes, _has_success, timeout_s=None)
        if not _has_success(exchanges):
            raise _failure("the cluster did not form again: no node served a read", NOT_FORMED, exchanges)
        self._expect(read, value, lambda *_: advice)

    # Requests

    def _read(self, key: str) -> Get:
        is_strong = self._cluster.supports("strong_consistency")
        return Get(key, Freshness.LINEARIZABLE if is_strong else Freshness.STALE)

    def _expect(self, read: Get, value: str | None, advise: Advice, timeout_s: float | None = None) -> list[str]:
        """Send the read to every node until some serve it, and return those. Each of them must return `value`."""

        def wrong(exchanges: Sequence[Exchange]) -> list[Exchange]:
            return [exchange for exchange in exchanges if exchange.ok and exchange.response.result != value]

        def is_decided(exchanges: Sequence[Exchange]) -> bool:
            may_change = read.freshness is Freshness.STALE and bool(wrong(exchanges))
            return _has_success(exchanges) and not may_change

        exchanges = self._repeat(read, self._nodes, is_decided, timeout_s)
        if mistakes := wrong(exchanges):
            first = mistakes[0]
            problem = f"{first.node} returned {_shown(first.response.result)} instead of {_shown(value)}"
            if value is not None and (later := self._look_again(read, first.node, value)):
                raise _failure(f"{problem}, and the right value a moment later", LATE_VALUE, [first, later])
            raise _failure(problem, advise(exchanges, first), [first])
        readers = [exchange.node for exchange in exchanges if exchange.ok]
        if readers:
            return readers
        if value is None:
            raise _failure("the read of a missing key fails", self._missing_key_advice(), exchanges)
        raise _failure("no node served a read", self._read_advice(), exchanges)

    def _look_again(self, read: Get, node: str, value: str) -> Exchange | None:
        """Return a later read that has the value, if there is one. The description then addresses the right key."""

        def has_value(exchanges: Sequence[Exchange]) -> bool:
            return bool(exchanges[0].response.result == value)

        exchanges = self._repeat(read, [node], has_value, LOOK_AGAIN_S)
        return exchanges[0] if has_value(exchanges) else None

    def _until_served(
        self, request: Request, problem: str, advice: str, timeout_s: float | None = None, nodes: Sequence[str] = ()
    ) -> list[Exchange]:
        """Return the responses of the first attempt in which a node accepts the request or refuses it for good."""

        def is_served(exchanges: Sequence[Exchange]) -> bool:
            return any(_is_final(request, exchange) for exchange in exchanges)

        exchanges = self._repeat(request, nodes or self._nodes, is_served, timeout_s)
        if not is_served(exchanges):
            raise _failure(problem, advice, exchanges)
        return exchanges

    def _repeat(
        self,
        request: Request,
        nodes: Sequence[str],
        until: Callable[[Sequence[Exchange]], bool],
        timeout_s: float | None,
    ) -> list[Exchange]:
        """Send the request to the nodes in turn until the condition or the timeout. Return the last attempt."""
        exchanges: list[Exchange] = []

        def attempt() -> bool:
            exchanges.clear()
            for node in nodes:
                exchanges.append(self._send(node, request))
                if request.access is Access.WRITE and _is_final(request, exchanges[-1]):
                    break
            if until(exchanges):
                return True
            self._on_wait(exchanges[-1].lines[1])
            return False

        try:
            self._cluster.wait_until(attempt, f"a node serves {request.describe()}", timeout_s)
        except DidNotStartError:
            raise
        except WaitTimeoutError:
            pass
        return exchanges

    def _send(self, node: str, request: Request) -> Exchange:
        plans = self._cluster.backend.processes.plans
        timeout_s = self._cluster.plan.settings.client_timeout_s
        with closing(self._system.connect(plans[node], plans, timeout_s)) as connection:
            assert isinstance(connection, DescribedConnection)
            response = connection.call(request)
            sent, received = connection.describe_last(request, response)
        lines = (f"request to {node}: {sent}", f"response of {node}: {received}")
        return Exchange(node, response, lines, connection.last_body)

    # Advice

    def _is_http(self, function: str) -> bool:
        return function in templates_of(self._definition.description)

    def _at(self, function: str, advice: str) -> str:
        return self._definition.at_action(function, advice)

    def _read_advice(self) -> str:
        if self._is_http("get"):
            return self._at("get", "correct the path, method or body of [get]; set `value` only for a JSON response")
        return self._at("get", "make `get` succeed on at least one node")

    def _missing_key_advice(self) -> str:
        if self._is_http("get"):
            return self._at("get", "add the status of this response to `absent` in [get]")
        return self._at("get", "make `get` return None for a missing key, and not raise")

    def _why_misread(self, exchanges: Sequence[Exchange], wrong: Exchange) -> str:
        if keys := _keys_that_find(self.value, wrong.body):
            return self._at("get", f"the response has the value, so set {keys} in [get]")
        if any(exchange.response.result == self.value for exchange in exchanges):
            return self._at("get", f"another node has the value. {self._why_nodes_differ()}")
        if wrong.response.result is None:
            return self._at("get", "make put and get address the same key; if they do, the store has lost the write")
        return self._at("get", "make get return exactly the string that put was given")

    def _why_not_missing(self, _: Sequence[Exchange], wrong: Exchange) -> str:
        if wrong.response.result == self.value:
            return self._at("get", "that is the value of another key; make both put and get use the key")
        if self._is_http("get"):
            return self._at("get", "set `absent` to the status of a missing key, or `value` to a JSON path")
        return self._missing_key_advice()

    def _why_not_replaced(self, exchanges: Sequence[Exchange], _: Exchange) -> str:
        if any(exchange.response.result == self.value for exchange in exchanges):
            return self._at("get", f"another node has the new value. {self._why_nodes_differ()}")
        return self._at("put", f"make put replace an existing value, and keep all of its {LARGE_VALUE_BYTES} bytes")

    def _why_nodes_differ(self) -> str:
        advice = "Check that `command` gives each node its peers, so that they form one cluster"
        if self._cluster.supports("strong_consistency"):
            advice += (
                ". If so, and the store promises linearizable reads on every node, this is its bug. Otherwise "
                'make this read linearizable, or let followers refuse it, or set consistency = "eventual"'
            )
        return advice


def _has_success(exchanges: Sequence[Exchange]) -> bool:
    return any(exchange.ok for exchange in exchanges)


def _is_final(request: Request, exchange: Exchange) -> bool:
    return exchange.ok or exchange.response.reason in request.REFUSALS


def _shown(value: object) -> str:
    return "no value" if value is None else repr(short(str(value)))


def _failure(problem: str, advice: str, exchanges: Sequence[Exchange]) -> StepError:
    """Return the error with these exchanges as its evidence. Of equal responses, it shows only the first."""
    distinct: dict[Response, Exchange] = {}
    for exchange in exchanges:
        distinct.setdefault(exchange.response, exchange)
    lines = [line for exchange in distinct.values() for line in exchange.lines]
    return StepError(problem, advice, lines, exchanges[0].node)


def _keys_that_find(value: str, body: bytes) -> str:
    """Return the keys of [get] that would find the value in this body, as TOML, or "" if it is not there."""
    encoded = b64encode(value.encode()).decode()
    texts = {"": body.decode(errors="replace")}
    with suppress(msgspec.DecodeError):
        texts |= {path or "@": text for path, text in _strings_in(msgspec.json.decode(body), "")}
    for path, text in texts.items():
        if text in (value, encoded):
            return f'value = "{path}" and base64 = {str(text == encoded).lower()}'
    return ""


def _strings_in(document: object, path: str) -> Iterator[tuple[str, str]]:
    """Yield each string in a JSON document, with its plain path."""
    if isinstance(document, str):
        yield path, document
    elif isinstance(document, dict | list):
        children = document.items() if isinstance(document, dict) else enumerate(document)
        for name, child in children:
            yield from _strings_in(child, f"{path}.{name}" if path else str(name))
