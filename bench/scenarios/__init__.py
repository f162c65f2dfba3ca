"""The built-in scenarios and rounds, the bug corpus, and test generation.

A scenario is a pytest test that takes the fixture `cluster`. These run on any system, and use only the public API.
``pytest --pyargs raft_bench.scenarios`` runs them all.

* `test_basics`: three nodes, a killed leader, and a split brain. You can copy this file into your project.
* `test_extended`: more partitions, and disk faults.
* `rounds`: the built-in rounds, which a search combines. They share `round_helpers`.
* `steps`: generates a pytest test from a recorded run.
* `known_bugs`: the cases of seeded bugs, and the index of findings/.
"""
