"""Transactions that append to lists and read them.

* `workload`: what clients send, and the checks of a run.
* `checker`, `cycles`: the anomalies of a history at an isolation level.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from bench.core.history import parse_lines
from bench.workloads.jepsen import transactions as formats
from bench.workloads.transactions.checker import LEVELS, IsolationResult, TransactionAnomaly, check_transactions
from bench.workloads.transactions.workload import TRANSACTIONS, transactions_in

__all__ = ["LEVELS", "TRANSACTIONS", "IsolationResult", "TransactionAnomaly", "check_history"]


def check_history(history: str | Iterable[Mapping[str, Any]], isolation: str) -> IsolationResult:
    """Check a list-append history at one of `LEVELS`. Raises UserError for a malformed history or another level.

    The history is the text of Jepsen's EDN or JSON, or its operations in order, which then count as one line each:
    ``{"process": 0, "type": "ok", "value": [["append", "x", 2], ["r", "x", [1, 2]]]}``.
    """
    if isinstance(history, str) and history.startswith('{"event":'):  # The history.jsonl of a run.
        stored = parse_lines(history.encode().splitlines(), TRANSACTIONS.request_types)
        return check_transactions(transactions_in(stored), isolation)
    return check_transactions(formats.transactions_of(history), isolation)
