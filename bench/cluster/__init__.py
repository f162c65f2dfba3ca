"""The cluster as tests see it, on top of a live or simulated `bench.core.backend.Backend`.

* `cluster`: `Cluster`, which scenarios, pytest and the control API use. `network` and `client` are parts of it.
* `injector`: the start and end of every fault, and their records.
* `nemesis`: the runner of a case's schedule.
* `recovery`: the ending of every run: heal, wait, wait longer, restart all nodes.
* `obligations`: the table of what the ending must show, and its check. `final_requests` works off its open rows.
"""

from bench.cluster.client import Client
from bench.cluster.cluster import Cluster

__all__ = ["Client", "Cluster"]
