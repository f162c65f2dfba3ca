"""The fuzzer of the bundled node: random schedules of faults in the simulator, checked after every event.

    seed ──> random case ──> violation ──> smallest case ──> stored run, with a report

* `cases` generates the case of each seed, with a random schedule from `schedules`.
* `simulation` runs cases, with the `invariants`.
* `shrink` tries the smaller cases that `reductions` proposes.
* `__main__` is the command.
"""
