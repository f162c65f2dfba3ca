"""The built-in scenarios, and the cases that come with the bench.

A scenario is a pytest test that takes the fixture `cluster`. These run on any system, and use only the public API, so
you can copy one. ``pytest --pyargs raft_bench.scenarios`` runs them all.

* `test_basics`: three nodes, the death of the leader, and a split brain.
* `test_extended`: further partitions, and faults of disks.
* `known_bugs`: the cases of seeded bugs, and the index of findings/.
"""
