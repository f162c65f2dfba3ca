"""The cluster as tests see it, on top of a live or simulated `bench.cluster.backend.protocol.Backend`.

`bench.api` exports what users need of this.

* `cluster`: `Cluster`, which pytest tests, rounds and commands use. `network`, `client`, `process` and
  `restarts` are parts of it.
* `nemesis`: the runner of a schedule of faults.
"""
