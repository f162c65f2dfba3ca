"""The log workload: each anomaly has a history that shows it, and a twin that does not."""

from __future__ import annotations

import itertools
import random
from collections.abc import Sequence
from typing import Any

import pytest

from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.verdict import CheckResult, Verdict, combined, first_violation
from bench.core.workload import ClientState
from bench.workloads.log import LOG_WORKLOAD, Append, Read, acknowledged_entries_survive, next_page
from tests.unit.bench.operations import checks_of

Step = tuple[str, Request, Response]
NODES = ("n1", "n2", "n3")
MAX_PASSES = 4
READS_PER_PASS = 40
FAILED, UNKNOWN = Response(Outcome.FAILED, "no leader"), Response(Outcome.UNKNOWN, "timeout")


def append(value: str, result: int | Response | None = None, node: str = "n1") -> Step:
    return node, Append(value), result if isinstance(result, Response) else Response(Outcome.OK, result=result)


def read(start: int, *entries: tuple[int, str], node: str = "n2") -> Step:
    return node, Read(start), Response(Outcome.OK, result=list(entries))


def history_of(steps: Sequence[Step]) -> list[Operation]:
    return [Operation(NODES.index(step[0]), *step, at_s, at_s + 0.5) for at_s, step in enumerate(steps)]


def results(history: Sequence[Operation]) -> list[CheckResult]:
    return [check(Evidence(tuple(history), {}, ())) for check in checks_of(LOG_WORKLOAD)]


def violation(*steps: Step) -> CheckResult | None:
    return first_violation(results(history_of(steps)))


A, B, END = (1, "a"), (5, "b"), (9, "end-1")
ANOMALIES = {
    # The steps in common, the step that shows the anomaly, and its twin.
    "lost: overwritten": ([append("a", 1), append("b")], read(0, (1, "b")), read(0, A, B)),
    "lost: position acknowledged twice": ([append("a", 1)], append("b", 1, "n2"), append("b", 5, "n2")),
    "lost: a hole": ([append("a", 1), append("b", 5)], read(0, B), read(2, B)),
    "lost: read before": ([append("a"), append("b"), read(0, A)], read(0, (1, "b")), read(0)),
    "lost: no position": ([append("a", node="n3"), append("end-1"), read(0, END)], read(10), read(10, (10, "a"))),
    "lost: past the end": ([append("a", 20, "n3"), append("end-1", 9), read(0, END)], read(10), read(10, (20, "a"))),
    "duplicated: in one read": ([append("a")], read(0, A, (2, "a")), read(0, A)),
    "duplicated: in two reads": ([append("a", 1), read(0, A)], read(2, (2, "a")), read(0, A)),
    "duplicated: after a timeout": ([append("a", UNKNOWN)], read(0, A, (2, "a")), read(0, A)),
    "moved: from its acknowledgement": ([append("a", 1)], read(2, (2, "a")), read(1, A)),
    "moved: swapped": ([append("a"), append("b"), read(0, A, B)], read(0, (1, "b"), (5, "a")), read(0, A)),
    "diverged: replicas": (
        [append("a", UNKNOWN), append("b", UNKNOWN), read(0, A)],
        read(0, (1, "b"), node="n3"),
        read(0, A, B, node="n3"),
    ),
    "diverged: one replica keeps the entry": (
        [append("a", 1), append("b", UNKNOWN), read(0, A)],
        read(0, (1, "b"), node="n3"),
        read(0, node="n3"),
    ),
    "skipped: another node has it": (
        [append("a", 1), append("b", 5), read(0, A, B)],
        read(0, B, node="n3"),
        read(0, A, node="n3"),
    ),
    "skipped: it shows later": ([append("a", UNKNOWN), append("b", 5), read(0, B)], read(0, A, B), read(0, B)),
    "went back: before the start": ([append("a", 1), read(0, A)], read(2, A), read(1, A)),
    "went back: within a read": ([append("a", 1), append("b", 5)], read(0, B, A), read(0, A, B)),
    "skipped: within a read": (
        [append("a", 1), append("b", UNKNOWN), append("end-1", 9), read(2, B)],
        read(0, A, END),
        read(0, A, B, END),
    ),
    "reordered: acknowledgements": ([append("b", 5)], append("a", 1), append("a", 1, "n2")),
    "reordered: no positions": ([append("b"), append("a")], read(0, A, B), read(0, B, (6, "a"))),
    "failed: appears": ([append("a", FAILED), append("b", UNKNOWN)], read(0, A), read(0, B)),
    "unsent: appears": ([append("b")], read(0, A), read(0, B)),
}


@pytest.mark.parametrize("name", ANOMALIES)
def test_anomaly_is_named_and_its_twin_passes(name: str) -> None:
    common, wrong, twin = ANOMALIES[name]
    assert (found := violation(*common, wrong)) is not None
    assert found.rule == name.partition(":")[0]
    assert violation(*common, twin) is None


KAFKA_ANOMALIES = {
    "G1a": "failed: appears",
    "duplicate": "duplicated: after a timeout",
    "inconsistent-offsets": "diverged: replicas",
    "lost-write": "lost: a hole",
    "unseen": "lost: past the end",
    "poll-skip": "skipped: another node has it",
    "int-poll-skip": "skipped: within a read",
    "nonmonotonic-poll": "went back: before the start",
    "int-nonmonotonic-poll": "went back: within a read",
    "nonmonotonic-send": "reordered: acknowledgements",
}


def test_each_anomaly_of_jepsens_kafka_checker_without_transactions_has_a_history() -> None:
    assert {*KAFKA_ANOMALIES.values()} <= ANOMALIES.keys()


def test_append_that_timed_out_may_land_after_the_next_one() -> None:
    assert violation(append("b", UNKNOWN), append("a", 1), read(0, A, B)) is None


def test_entry_that_is_read_before_its_append_was_unsent() -> None:
    assert (found := violation(read(0, A), append("a", 1))) is not None
    assert found.reason == "unsent entry: n2 read 'a' at position 1, but no client had sent it"


def test_value_may_appear_once_for_each_append_that_may_have_succeeded() -> None:
    twice = read(0, A, (2, "a"))
    assert violation(append("a", UNKNOWN), append("a", 2), twice) is None
    assert violation(append("a", UNKNOWN), append("a", UNKNOWN), twice) is None
    assert violation(append("a", FAILED), append("a", 2), twice) is not None


def test_explanation_has_the_entry_its_acknowledgement_and_each_reader() -> None:
    found = violation(append("a", 1), read(0, A), append("b"), read(0, (1, "b"), node="n3"), read(0, (1, "b")))
    assert found is not None
    assert found.reason == "lost write: n1 acknowledged 'a' at position 1, but n3 read 'b' at position 1"
    assert [" ".join(line.split()) for line in found.details] == [
        "0.5000 client 0 n1 acknowledged 'a' at position 1",
        "1.5000 client 1 n2 read 'a' at position 1",
        "3.5000 client 2 n3 read 'b' at position 1",
        "4.5000 client 1 n2 read 'b' at position 1",
    ]


@pytest.mark.parametrize(
    ("steps", "reason"),
    [
        ([append("a", UNKNOWN), append("end-1", UNKNOWN), read(0, A, END)], "no entry was acknowledged"),
        ([append("a", 1), read(0, A)], "did not reach the end"),
        ([append("a", 1), append("end-1"), read(9, END), read(10)], "did not reach the end"),
        ([append("a", 1), append("end-1"), read(0, A, END), read(10), append("b")], "did not reach the end"),
    ],
)
def test_log_that_was_not_read_to_its_end_is_unknown(steps: list[Step], reason: str) -> None:
    result = acknowledged_entries_survive(Evidence(tuple(history_of(steps)), {}, ()))
    assert result.verdict == Verdict.UNKNOWN
    assert reason in result.reason


def test_the_entry_of_the_recovery_is_checked_if_only_an_application_has_appended_others() -> None:
    history = history_of([append("end-1"), read(0, A, END)])
    result = acknowledged_entries_survive(Evidence(tuple(history), {}, ()))
    assert result.verdict == Verdict.VALID
    assert result.reason == "1 acknowledged entry, each read back from n2"


def test_a_node_that_stays_behind_must_be_read_again() -> None:
    history = history_of([append("a", 1), append("end-1"), read(0, A, END), read(0, node="n3")])
    evidence = Evidence(tuple(history), {}, ())
    assert LOG_WORKLOAD.unread(evidence, ["n2"], 0) == []
    assert LOG_WORKLOAD.unread(evidence, ["n3"], 0) == [Read(0)]


@pytest.mark.parametrize("result", [True, False, "7", -1, 1.5, (0, 7)])
def test_append_must_return_a_position_or_none(result: object) -> None:
    with pytest.raises(ValueError, match="position"):
        Append("a").response_to(result, ())


@pytest.mark.parametrize("result", [None, "ab", ["ab"], [("a", 1)], [(1, None)], [(1, "a", 2)], {1: "a"}, iter(())])
def test_read_must_return_pairs(result: object) -> None:
    with pytest.raises(ValueError, match=r"\(position, value\) pairs"):
        Read(0).response_to(result, ())


class Replicas:
    """A correct log with gaps, short pages, lagging replicas, and appends that fail, time out or arrive late."""

    def __init__(self, seed: int, *, has_positions: bool = True, readers: Sequence[str] = NODES) -> None:
        self.rng, self.has_positions, self.readers = random.Random(seed), has_positions, readers
        self.entries: list[tuple[int, bytes]] = []
        self.history: list[Operation] = []
        self._lengths, self._late = dict.fromkeys(NODES, 0), list[str]()

    def call(self, node: str, request: Request) -> Operation:
        response = self._read(node, request) if isinstance(request, Read) else self._append(request)
        self.history.append(Operation(0, node, request, response, len(self.history), len(self.history) + 0.5))
        return self.history[-1]

    def _read(self, node: str, request: Read) -> Response:
        self._lengths[node] = min(self._lengths[node] + self.rng.choice((0, 0, 4)), len(self.entries))
        page = [entry for entry in self.entries[: self._lengths[node]] if entry[0] >= request.start][:3]
        return request.response_to(page, ()) if node in self.readers else FAILED

    def _append(self, request: Any) -> Response:
        if (chance := self.rng.random()) < 0.1:
            return FAILED
        self._late.append(request.value)
        while chance > 0.3 and self._late:
            position = self.entries[-1][0] + self.rng.randint(1, 3) if self.entries else 0
            self.entries.append((position, self._late.pop(0).encode()))
        return UNKNOWN if chance < 0.4 else Response(Outcome.OK, result=position if self.has_positions else None)

    def run(self, lost: int = 0) -> list[CheckResult]:
        clients = [ClientState(number, LOG_WORKLOAD.generator(number, self.rng), NODES, number) for number in range(3)]
        for client in itertools.islice(itertools.cycle(clients), 90):
            assert client.next_request is not None
            client.on_response(self.call(client.node, client.next_request))
        del self.entries[len(self.entries) - lost :]
        while not self.call("n1", Append(f"end-{len(self.history)}")).ok:
            pass
        for node, _ in itertools.product(self.readers, range(MAX_PASSES)):
            for first in LOG_WORKLOAD.unread(Evidence(tuple(self.history), {}, ()), [node], 0):
                read = first
                for _ in range(READS_PER_PASS):
                    read = next_page(self.call(node, read)) or read
        return results(self.history)


@pytest.mark.parametrize("readers", [NODES, ["n2"]])
@pytest.mark.parametrize("has_positions", [True, False])
def test_correct_log_is_valid_and_read_on_every_node_that_serves(has_positions: bool, readers: list[str]) -> None:
    for seed in range(20):
        found = (log := Replicas(seed, has_positions=has_positions, readers=readers)).run()
        assert not LOG_WORKLOAD.unread(Evidence(tuple(log.history), {}, ()), readers, 0)
        assert combined(found) is Verdict.VALID, found
        assert all(node in found[0].reason for node in readers)


@pytest.mark.parametrize("has_positions", [True, False])
def test_log_that_loses_its_tail_is_invalid(has_positions: bool) -> None:
    for seed in range(20):
        found = Replicas(seed, has_positions=has_positions).run(lost=10)
        assert found[0].verdict == Verdict.INVALID
        assert found[0].rule == "lost"
