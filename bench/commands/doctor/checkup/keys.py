"""The requests that test the reads and writes of a key-value store.

They bypass the history, so that the checkup may roll the store back without misleading any check.
"""

import secrets
from base64 import b64encode
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import NamedTuple

import msgspec

from bench.backends.live.backend import LiveCluster
from bench.commands.doctor.checkup.results import StepError
from bench.core.errors import DidNotStartError, WaitTimeoutError
from bench.core.operations import Access, Invoke, Outcome, Request, Response
from bench.core.steps import Send, Step
from bench.core.values import quoted, shown
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.systems.config.schema import MIN_VALUE_BYTES
from bench.systems.config.system import ConfiguredSystem
from bench.workloads.key_value.requests import Cas, Freshness, Get, GetAll, Put
from faults.phrases import listed

SMALL_VALUE = "hello"
LARGE_VALUE_BYTES = 10_000
"""The size of the largest values that a search writes."""
SERVING_TIMEOUT_S = 5.0
"""How long a request is retried once the cluster has served another. It allows for one election."""
LATE_VALUE_TIMEOUT_S = 2.0
LATE_VALUE = (
    "the system config addresses the right key, and the read was stale. If the store promises linearizable reads, "
    "that is its bug: it acknowledges a write before applying it, or reads an old copy. Otherwise make `get` ask "
    'for a linearizable read, or set consistency = "linearizable-writes" or "eventual"'
)
NOT_REPLICATED = "another node has the value, and it did not reach this one; check that the nodes form one cluster"
NOT_FLUSHED = "the store does not flush each write before it acknowledges it; unless a setting does, that is its bug"
NOT_RESTORED = "and a write of another key did not bring it back"
NOT_APPLIED = (
    "the store kept the write, but serves reads before it has applied its log; "
    "in Raft, reads must wait until the new leader has applied an entry of its own term, usually a no-op"
)
WRONG_PARTS = {
    400: "path or body",
    401: "headers",
    404: "path",
    405: "method",
    415: "headers",
    422: "body",
    501: "method",
}
"""The part of a request that an HTTP status rejects. Other statuses may only report the state of the cluster."""


class Exchange(NamedTuple):
    """One request to one node, and its response."""

    node: str
    response: Response
    lines: tuple[str, str]
    """The request and the response as they were sent, for the user."""
    body: bytes
    """The body of a successful HTTP response."""
    status: int

    @property
    def ok(self) -> bool:
        return self.response.outcome is Outcome.OK


class KeyProbe:
    """The `doctor` tests of a key-value store, which write and read one key. A failed test raises StepError.

    `on_wait` is called with the reason each time that a request must be repeated. Requests are appended to
    `executed` as steps, so that a lost write can be replayed later.
    """

    def __init__(
        self, cluster: LiveCluster, system: ConfiguredSystem, on_wait: Callable[[str], None], executed: list[Step]
    ) -> None:
        self._cluster = cluster
        self._system = system
        self._definition = system.definition
        self._at = system.definition.at_action
        self._on_wait = on_wait
        self._executed = executed
        self._served_functions: set[str] = set()
        self._values: list[str] = []
        self._nodes = cluster.backend.state.with_clients(cluster.nodes)
        self.key = f"doctor-{secrets.token_hex(2)}"
        """Random, so that it is unused even in a store whose data outlives its cluster."""

    @property
    def value(self) -> str:
        """The key's newest value."""
        return self._values[-1]

    # Steps

    def write(self, value: str = SMALL_VALUE, on: Sequence[str] = (), advice: str = "") -> str:
        """Write `value` to the test key, trying the nodes in `on` (by default all) until one acknowledges.

        Returns a summary. If no node acknowledges, raises StepError with `advice`.
        """
        problem = f"{listed(on)} did not acknowledge a write" if on else "no node acknowledged a write"
        *_, write = self._until_served(Put(self.key, value), problem, advice, nodes=on)
        self._record_write(write.node, value)
        return f"{write.node} acknowledged {self.key} = {shown(value)}"

    def try_reads(self) -> str:
        """Read the key, its copies, a missing key and a large value. Return a summary or raise StepError."""
        readers = self._expect(self.value, self._misread)
        if self._cluster.supports("local_reads", "strong_consistency"):
            self._read_own_copies()
        self._read_missing_key()
        self._write_large_value()
        self._expect(self.value, self._misread)
        summary = f"{listed(readers)} returned the value"
        if refusing := [node for node in self._nodes if node not in readers]:
            summary += f", and {listed(refusing)} refused"
        return f"{summary}; a missing key and a large value are right too"

    def try_compare_and_set(self) -> str:
        """Verify that a compare-and-set accepts the key's version once, and then refuses it. Return a summary."""
        exchanges = self._until_served(self._read(self.key), "no node served a read")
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
        *_, current = self._until_served(Cas(self.key, "compared", version), problem, timeout_s=SERVING_TIMEOUT_S)
        if not current.ok:
            raise _failure("a compare-and-set with the key's current version was refused", advice, [read, current])
        self._record_write(current.node, "compared")
        problem = "no node reported the mismatch of an outdated version"
        *_, outdated = self._until_served(Cas(self.key, "outdated", version), problem, advice, SERVING_TIMEOUT_S)
        if outdated.ok:
            raise _failure("a compare-and-set with an outdated version was acknowledged", advice, [current, outdated])
        return "the current version is accepted, and an outdated one is refused"

    def expect_after_kill(self, advice_without_value: str) -> None:
        """Raise StepError unless the restarted nodes return the newest value.

        The error carries `advice_without_value` if the key is missing altogether.
        """
        if self._cluster.supports("strong_consistency"):  # Otherwise only the recovery phase's reads prove a loss.
            self._record_step(self._nodes[0], self._read(self.key))

        advice = ""
        if "init" in self._definition.actions:
            advice = "`init` runs only at the first start; if a node needs it after each, add a `started` action"
        self._until_served(self._read(self.key), "the cluster did not form again: no node served a read", advice)
        self._expect(self.value, partial(self._wrong_after_kill, advice_without_value))

    def expect_after_rollback(self, value: str, advice_for_newest: str) -> None:
        """Raise StepError unless the nodes, restored from a backup, return the older `value`.

        The error carries `advice_for_newest` if a node still returns the newest value.
        """

        def not_rolled_back(problem: str, wrong: Exchange) -> StepError:
            return _failure(problem, advice_for_newest if wrong.response.result == self.value else "", [wrong])

        self._expect(value, not_rolled_back)

    def _read_own_copies(self) -> None:
        """Raise StepError unless each kind of local read returns the key's value on some node. Others may be late."""
        expected: dict[Request, object] = {Get(self.key): self.value}
        if self._cluster.supports("get_all"):
            expected[GetAll((self.key,))] = {self.key: self.value}
        for read, result in expected.items():
            is_shown = partial(_has_result, result)
            exchanges = self._repeat(read, self._nodes, is_shown, SERVING_TIMEOUT_S)
            if is_shown(exchanges):
                continue
            source = "`local_path` in [get]" if self._is_http(read.function) else f"the local read of `{read.function}`"
            advice = f'correct {source}; if the nodes cannot serve their own copies, set unsupported = ["local_reads"]'
            problem = f"the cluster serves {self.key}, but no node's local read returns it"
            raise _failure(problem, self._at(read.function, advice), exchanges)

    def _read_missing_key(self) -> None:
        exchanges = self._repeat(self._read(f"{self.key}-missing"), self._nodes, _has_success, SERVING_TIMEOUT_S)
        advice = "make `get` return None for a missing key, and not raise"
        if self._is_http("get"):
            advice = "set `absent` in [get] to a status that only a missing key gets, or `value` to a JSON path"
        if not _has_success(exchanges):
            raise _failure("the read of a missing key fails", self._at("get", advice), exchanges)
        for read in exchanges:
            if read.response.result == self.value:
                advice = "that is the value of another key; make both put and get use the key"
            if read.ok and read.response.result is not None:
                problem = f"{read.node} returned {quoted(read.response.result)} for a missing key"
                raise _failure(problem, self._at("get", advice), [read])

    def _write_large_value(self) -> None:
        """Write a value as large as any that `explore` writes. On failure, raise StepError with the size limit."""
        size = min(LARGE_VALUE_BYTES, self._definition.max_value_bytes or LARGE_VALUE_BYTES)
        write = self._try_size(size)
        if write.ok:
            self._record_write(write.node, "x" * size)
            return
        limit = bisect_left(range(1, size), True, key=lambda smaller: not self._try_size(smaller).ok)
        problem = f"a write of {size} bytes failed, and the largest value that was accepted has {limit} bytes"
        raise _failure(problem, self._limit_advice(limit), [write])

    def _try_size(self, size: int) -> Exchange:
        """Try to write `size` bytes, at most twice, on a node that has just accepted a small write."""
        problem = f"no node acknowledges even a small write, in the test of values of {size} bytes"
        for _ in range(2):
            small = self._until_served(Put(self.key, SMALL_VALUE), problem)[-1]
            write = self._send(small.node, Put(self.key, "x" * size))
            if write.ok:
                break
        return write

    def _record_write(self, node: str, value: str) -> None:
        self._values.append(value)
        self._record_step(node, Put(self.key, value))

    def _record_step(self, node: str, request: Request) -> None:
        stored = Invoke(request.function, request.arguments, request.access)
        self._executed.append(Send(node, stored, was_served=True, how="until a leader serves it"))

    # Requests

    def _read(self, key: str) -> Get:
        is_strong = self._cluster.supports("strong_consistency")
        return Get(key, Freshness.LINEARIZABLE if is_strong else Freshness.STALE)

    def _expect(self, value: str, explain: Callable[[str, Exchange], StepError]) -> list[str]:
        """Read the key on all nodes until one responds, and return those that did. All of them must return `value`.

        If no node has that value, raises the error that `explain` builds from a message and the wrong read.
        """
        read = self._read(self.key)

        def wrong(exchanges: Sequence[Exchange]) -> list[Exchange]:
            return [exchange for exchange in exchanges if exchange.ok and exchange.response.result != value]

        def is_decided(exchanges: Sequence[Exchange]) -> bool:
            may_change = read.freshness is Freshness.STALE and bool(wrong(exchanges))
            return _has_success(exchanges) and not may_change

        exchanges = self._repeat(read, self._nodes, is_decided, timeout_s=None)
        if mistakes := wrong(exchanges):
            first = mistakes[0]
            result = first.response.result
            problem = f"{first.node} returned {quoted(result, value)} instead of {quoted(value, result)}"
            later = self._poll_for([first.node], value)
            if later.response.result == value:
                raise _failure(f"{problem}, and the right value a moment later", LATE_VALUE, [first, later])
            if any(exchange.response.result == value for exchange in exchanges):
                raise _failure(problem, NOT_REPLICATED, [first, *exchanges])
            raise explain(problem, first)
        if not _has_success(exchanges):
            raise _failure("no node served a read", self._why_not_served("get", exchanges), exchanges)
        return [exchange.node for exchange in exchanges if exchange.ok]

    def _poll_for(self, nodes: Sequence[str], value: str) -> Exchange:
        """Poll `nodes` for up to `LATE_VALUE_TIMEOUT_S`. Return a read of `value`, or else an OK read, or else any."""

        def has_value(exchange: Exchange) -> bool:
            return bool(exchange.response.result == value)

        exchanges = self._repeat(
            self._read(self.key), nodes, lambda reads: any(map(has_value, reads)), LATE_VALUE_TIMEOUT_S
        )
        return max(exchanges, key=lambda exchange: (has_value(exchange), exchange.ok))

    def _until_served(
        self,
        request: Request,
        problem: str,
        advice: str = "",
        timeout_s: float | None = None,
        nodes: Sequence[str] = (),
    ) -> list[Exchange]:
        """Retry the request until a node accepts or definitively rejects it, and return the last responses.

        On timeout, raises StepError with `problem` and `advice`.
        """

        def is_served(exchanges: Sequence[Exchange]) -> bool:
            return any(_is_final(request, exchange) for exchange in exchanges)

        exchanges = self._repeat(request, nodes or self._nodes, is_served, timeout_s)
        if not is_served(exchanges):
            raise _failure(problem, advice or self._why_not_served(request.function, exchanges), exchanges)
        return exchanges

    def _repeat(
        self,
        request: Request,
        nodes: Sequence[str],
        until: Callable[[Sequence[Exchange]], bool],
        timeout_s: float | None,
    ) -> list[Exchange]:
        """Send the request to `nodes` in repeated passes until `until` holds or time is up. Return the last pass."""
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
            response = connection.call(request)
            sent, received = connection.describe_last(request, response)
        if response.outcome is Outcome.OK:
            self._served_functions.add(request.function)
        lines = (f"request to {node}: {sent}", f"response of {node}: {received}")
        return Exchange(node, response, lines, connection.last_body, connection.last_response.status_code)

    # Advice

    def _is_http(self, function: str) -> bool:
        return function in self._definition.config.http_requests

    def _why_not_served(self, function: str, exchanges: Sequence[Exchange]) -> str | None:
        """Return advice on the config mistake behind these failures. None if unknown or `function` ever worked."""
        if function in self._served_functions:
            return None
        for exchange in exchanges:
            if exchange.status in WRONG_PARTS:
                part = WRONG_PARTS[exchange.status]
                return self._at(function, f"status {exchange.status} points to the {part} of [{function}]")
            if exchange.response.is_client_error:
                return self._at(function, f"`{function}` cannot handle the response: {exchange.response.reason}")
        return None

    def _wrong_after_kill(self, advice_without_value: str, problem: str, wrong: Exchange) -> StepError:
        """Diagnose a `wrong` read after a kill as a lost write or a stale read, by rereading after another write."""
        other = Put(f"{self.key}-other", SMALL_VALUE)
        *_, write = self._repeat(other, self._nodes, _has_success, SERVING_TIMEOUT_S)
        if not write.ok:
            problem = f"after a kill, {problem}, and no node acknowledged a write of another key"
            return self._violation(problem, "", wrong, write)

        again = self._poll_for(self._nodes, self.value)  # The leader may have changed.
        advice = ""
        if again.response.result == self.value:
            problem = f"a stale read after a kill: {problem}, but a write of another key brought it back"
            advice = NOT_APPLIED
            if not self._cluster.supports("strong_consistency"):
                # The checks allow this read, so no case reproduces it.
                return StepError(problem, advice, [*wrong.lines, *write.lines, *again.lines], wrong.node)
        elif again.ok and again.response.result is None:
            problem = f"every acknowledged write of the key was lost in a kill: {problem}, {NOT_RESTORED}"
            advice = advice_without_value
        elif again.response.result in self._values:
            problem = f"an acknowledged write was lost in a kill, and an older one was not: {problem}, {NOT_RESTORED}"
            advice = NOT_FLUSHED
        return self._violation(problem, advice, wrong, write, again)

    def _violation(self, problem: str, advice: str, wrong: Exchange, *later: Exchange) -> StepError:
        is_outdated = wrong.response.result in (None, *self._values)
        anomaly = Anomaly.LOST_OR_STALE if is_outdated else Anomaly.CORRUPT_READ
        result = CheckResult("doctor", Verdict.INVALID, problem, anomaly=anomaly)
        lines = [line for exchange in (wrong, *later) for line in exchange.lines]
        return StepError(problem, advice, lines, wrong.node, result)

    def _misread(self, problem: str, wrong: Exchange) -> StepError:
        result = wrong.response.result
        is_overwrite = len(self._values) > 1
        if keys := _settings_that_extract(self.value, wrong.body):
            advice = self._at("get", f"the response has the value, so set {keys} in [get]")
        elif result in self._values:
            advice = self._at("put", "make put replace an existing value; if it does, the store has lost the write")
        elif is_overwrite and result and self.value.startswith(result):
            problem = f"{wrong.node} returned only {len(result)} of a value's {len(self.value)} bytes"
            advice = self._limit_advice(len(result))
        elif is_overwrite:  # The same requests have worked for the first value.
            return self._violation(problem, "", wrong)
        elif result is None:
            advice = self._at("get", "make put and get address the same key; if they do, the store has lost the write")
        else:
            advice = self._at("get", "make get return exactly the string that put was given")
        return _failure(problem, advice, [wrong])

    def _limit_advice(self, limit: int) -> str:
        if limit < MIN_VALUE_BYTES:
            return f"raise the store's limit, because the bench needs values of {MIN_VALUE_BYTES} bytes"
        return self._definition.config_advice(f"if that limit is by design, set max_value_bytes = {limit}")


def _has_success(exchanges: Sequence[Exchange]) -> bool:
    return any(exchange.ok for exchange in exchanges)


def _has_result(result: object, exchanges: Sequence[Exchange]) -> bool:
    return any(exchange.ok and exchange.response.result == result for exchange in exchanges)


def _is_final(request: Request, exchange: Exchange) -> bool:
    return exchange.ok or exchange.response.reason in request.REFUSALS


def _failure(problem: str, advice: str | None, exchanges: Sequence[Exchange]) -> StepError:
    """Return a StepError that quotes these requests and responses, omitting duplicate responses."""
    distinct: dict[Response, Exchange] = {}
    for exchange in exchanges:
        distinct.setdefault(exchange.response, exchange)
    lines = [line for exchange in distinct.values() for line in exchange.lines]
    return StepError(problem, advice or "", lines, exchanges[0].node)


def _settings_that_extract(value: str, body: bytes) -> str:
    """Return the settings for the config's [get] table that would extract `value` from this HTTP body, or ""."""
    encoded = b64encode(value.encode()).decode()
    texts = {"": body.decode(errors="replace")}
    with suppress(msgspec.DecodeError):
        texts |= {path or "@": text for path, text in _strings_in(msgspec.json.decode(body), "")}
    for path, text in texts.items():
        if text in (value, encoded):
            return f'value = "{path}" and base64 = {str(text == encoded).lower()}'
    return ""


def _strings_in(document: object, path: str) -> Iterator[tuple[str, str]]:
    """Yield (dotted path, string) for each string in a JSON document. `path` is the prefix of all paths."""
    if isinstance(document, str):
        yield path, document
    elif isinstance(document, dict | list):
        children = document.items() if isinstance(document, dict) else enumerate(document)
        for name, child in children:
            yield from _strings_in(child, f"{path}.{name}" if path else str(name))
