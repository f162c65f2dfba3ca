"""What nodes said of themselves when the bench asked them, now and again (`STATUS` in the timeline).

Any system says as much, and no trace is needed for it. A look is no photograph: a node was asked at one instant and had
answered at another. So two nodes led at once only if one of them led before and after the other said so, all in one
term, since a leader that has been deposed does not lead again in the same term (Raft §5.2). In virtual time a look
takes no time.

Not every system always reports its term. An unknown one is compared with no other.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence

from bench.checkers.clocks import alike_until_s
from bench.checkers.elections import said_reigns
from bench.checkers.stable_storage import rests_on_stable_storage
from bench.core.evidence import STATE_DIGEST, STATUS, Evidence, Record
from bench.core.phrases import counted, in_term
from bench.core.verdict import Finding, Verdict

CHECK = "statuses_are_consistent"


@rests_on_stable_storage
def statuses_are_consistent(evidence: Evidence) -> Finding:
    """Nodes that say that they have applied the same part of the log say so with the same digest; one node leads in a
    term, and at an instant; and no node's term goes back."""
    said = [record for record in evidence.timeline if record["event"] == STATUS]
    until_s = alike_until_s(evidence)
    alike = [record for record in said if evidence.leases and record["at_s"] < until_s]
    held = [(record["applied_index"], record) for record in said if record["digest"]]
    held += [(record["index"], record) for record in evidence.timeline if record["event"] == STATE_DIGEST]
    found = _digests_agree(held), _one_leads_in_a_term(said), _terms_never_go_back(said), _one_leads_at_a_time(alike)
    for violation in itertools.chain(*found):
        return violation
    if not said:
        return Finding(CHECK, Verdict.VALID, "no node was asked what it says of itself")
    return Finding(CHECK, Verdict.VALID, f"{counted(len(said), 'answer')} of nodes, and none contradicts another")


def _violation(reason: str, record: Record, *others: str, indexes: tuple[int, ...] = ()) -> Finding:
    """Return the finding for a status that contradicts an earlier one, of the same node or of `others`."""
    nodes, terms = (record["node"], *others), (record["term"],) if record.get("term") else ()
    return Finding(CHECK, Verdict.INVALID, reason, record["at_s"], nodes=nodes, terms=terms, indexes=indexes)


def _digests_agree(held: Sequence[tuple[int, Record]]) -> Iterator[Finding]:
    """State machine safety (Raft §5.4.3), as far as digests tell: of the log that each has applied, or of what it held
    then, which is the same on all that have applied one log."""
    first: dict[int, Record] = {}
    for index, record in held:
        other = first.setdefault(index, record)
        if other["digest"] != record["digest"]:
            who = f"{other['node']} at {other['at_s']:.4f} and {record['node']} at {record['at_s']:.4f}"
            reason = f"up to index {index} {who} had applied different logs"
            yield _violation(reason, record, other["node"], indexes=(index,))


def _one_leads_in_a_term(said: Sequence[Record]) -> Iterator[Finding]:
    """Election safety (Raft §5.2)."""
    leader: dict[int, str] = {}
    for record in _with_a_term(said):
        if record["role"] == "Leader" and leader.setdefault(record["term"], record["node"]) != record["node"]:
            words = f"in term {record['term']} {leader[record['term']]} said that it led, and {record['node']} too"
            yield _violation(words, record, leader[record["term"]])


def _terms_never_go_back(said: Sequence[Record]) -> Iterator[Finding]:
    """The term is on disk before anybody hears of it (Raft, Figure 2, persistent state)."""
    last: dict[str, Record] = {}
    for record in _with_a_term(said):
        former = last.get(record["node"], record)
        if record["term"] < former["term"]:
            was = f"said at {former['at_s']:.4f} that it was in term {former['term']}"
            yield _violation(f"{record['node']} {was}, and then in term {record['term']}", record)
        last[record["node"]] = record


def _with_a_term(said: Iterable[Record]) -> Iterator[Record]:
    return (record for record in said if record["term"] is not None)


def _one_leads_at_a_time(said: Sequence[Record]) -> Iterator[Finding]:
    """`sum(konsul_raft_is_leader) <= 1` at every instant, which the leader's lease keeps (thesis 6.4.1)."""
    # Without a term, a node that led twice looks as if it had led all the time in between.
    reigns = list(said_reigns(_with_a_term(said)))
    for record in said:
        for reign in reigns if record["role"] == "Leader" else ():
            if reign.node != record["node"] and reign.since_s <= record["since_s"] and record["at_s"] <= reign.until_s:
                words = f"{record['node']} said that it led{in_term(record['term'])}, while {reign.node} led"
                yield _violation(f"{words}{in_term(reign.term)}", record, reign.node)
