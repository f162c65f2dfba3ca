"""The code that runs rounds on a cluster under load. The rounds themselves are in `bench.scenarios.rounds`.

* `fault_round`: the decorator that declares a round.
* `runner`: the loop that runs one round after the other, and heals the cluster in between.
* `modifiers`: extra faults or load before, during or after any round.
* `cluster` and `context`: the `Cluster` and the `RoundContext` that a round gets.
* `load`: the background workload. `keys` selects the keys that it writes.
"""
