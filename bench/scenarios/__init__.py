"""The built-in scenarios. To write your own, import from `bench.api`.

A scenario is a function that takes a `Cluster` and asserts a property. The same function runs on live and simulated
clusters. A family is a scenario with parameters: ``split_brain[leader_alone-both_ways-hold]`` selects one combination,
and ``split_brain`` selects all.

* `MODULES` lists the modules with scenarios, by topic. `steps` has the few helpers that they share.
* `random_schedules`: the generator of the simulator's cases.
* `known_bugs`: the cases of seeded bugs, and the index of findings/.
"""

from bench.cluster.scenario import by_name, gather
from bench.scenarios import alerts, clocks, consistency, crashes, elections, membership, partitions, snapshots

MODULES = (elections, partitions, crashes, clocks, membership, snapshots, consistency, alerts)
SCENARIOS = by_name(declared for module in MODULES for declared in gather(module).values())
