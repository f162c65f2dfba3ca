"""The built-in scenarios, and the cases that come with the bench.

A scenario is a function that takes a `Cluster` and asserts a property. The same function runs on live and simulated
clusters. A family is a scenario with parameters: ``split_brain[leader_alone-both_ways-hold]`` selects one combination,
and ``split_brain`` selects all.

* `built_in`: the scenarios. They import only `bench.api`, so you can copy one.
* `random_schedules`: the generator of the simulator's cases.
* `known_bugs`: the cases of seeded bugs, and the index of findings/.
"""
