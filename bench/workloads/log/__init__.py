"""The log workload: clients append unique entries to one log, and follow it from its start.

* `requests`: what clients send.
* `final_pass`: a read of the whole log on every node, and the check that it has each acknowledged entry.
* `positions`: the checks that all responses describe the same log.

Reads may be stale, so an entry counts as missing only once a reader has passed its position.
"""

import itertools
from random import Random

from bench.core.evidence import Evidence
from bench.core.verdict import Check, CheckResult
from bench.core.workload import OpGenerator, WasWritten, Workload
from bench.workloads.log.final_pass import acknowledged_entries_survive, next_page, unread_entries
from bench.workloads.log.positions import entries_keep_their_positions, entries_were_appended
from bench.workloads.log.requests import Append, Read, next_start

READ_SHARE = 0.3
"""The share of requests that are reads. One read can return many entries."""


def _generator(client: int, rng: Random) -> OpGenerator:
    start = 0
    for count in itertools.count():
        if count and rng.random() < READ_SHARE:
            read = yield Read(start)
            start = next_start(read)
        else:
            yield Append(f"{client}.{count}")


def _despite_other_clients(check: Check, evidence: Evidence, _: WasWritten) -> CheckResult | None:
    """Run the check, but return None if appends by unrecorded clients could explain its violation.

    Such clients can append any entry, even a duplicate, but cannot remove or move an entry.
    """
    result = check(evidence)
    return None if result.rule in ("unsent", "failed", "duplicated") else result


LOG_WORKLOAD = Workload(
    name="log",
    generator=_generator,
    needs=("append", "read"),
    unread=unread_entries,
    next_read=next_page,
    write=lambda name, text: Append(f"{name}={text}"),
    checks=(entries_were_appended, entries_keep_their_positions),
    final_checks=(acknowledged_entries_survive,),
    despite_other_clients=_despite_other_clients,
    request_types=(Append, Read),
)
