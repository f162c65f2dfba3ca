"""The cluster as tests see it, on top of a live or simulated `bench.backend.protocol.Backend`.

`bench.api` exports what users need of this.

* `cluster`: `Cluster`, which pytest tests, scenarios, rounds and commands use. `network`, `client`, `application` and
  `restarts` are parts of it.
* `scenario`, `fault_round`: the decorators that declare a test.
* `round_context`, `load`: what only a round has. `keys`: what the load writes.
* `nemesis`, `round_runner`: the runners of a case's schedule, and of its rounds.
* `injector`: the start and end of every fault, and their records.
* `recovery`: the ending of every run: heal, wait, wait longer, restart all nodes.
* `obligations`: the table of what the ending must show, and its check. `final_requests` works off its open rows.
"""

from bench.cluster.client import Client
from bench.cluster.cluster import Cluster

__all__ = ["Client", "Cluster"]
