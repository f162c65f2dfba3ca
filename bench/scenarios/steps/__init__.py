"""From the commands and clicks on a cluster of `up` to steps that can be repeated (docs/tutorials/interactive.md).

    timeline ──> derivation ──> steps ──> calls ──┬──> runner     `replay`
                                                  └──> as_test    `show --as-test`

The control API records each command with the state that preceded it. `derivation` turns the pauses between commands
into waits for those states, and `node_aliases` replaces the nodes' names. The steps are data: `bench.core.steps`.
`calls` is their only interpreter. `from_rounds` lets the faults and requests of a search's round count as commands.
"""
