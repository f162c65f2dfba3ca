"""Test generation: turns an interactive session into repeatable steps (docs/tutorials/interactive.md).

    timeline ──> derivation ──> steps ──> calls ──┬──> run_steps  `replay`
                                                  └──> codegen    `show --as-test`

The control API records each command with the cluster state before it. `derivation` turns the pauses between commands
into waits for those states, and replaces node names with aliases such as ``old_leader``. The steps are
data (`bench.core.steps`), which `calls` translates into API calls. `from_rounds` derives steps from a failing round, by
treating its faults and requests as commands.
"""
