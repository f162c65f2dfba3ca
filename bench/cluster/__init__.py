"""The cluster API for tests, on top of a live or simulated backend. `bench.api` exports its public names.

* `cluster`: `Cluster`, which pytest tests, rounds and commands use. `network`, `client`, `process` and
  `restarts` are parts of it.
* `nemesis`: runs a fault schedule.
* `backend`: the interface that both backends implement, and the fault injector.
* `recovery`: the recovery phase, which heals all faults and reads the data back.
* `round_engine`: runs rounds under a background workload.
"""
