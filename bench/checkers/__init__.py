"""Checks that turn the evidence of a run into results. They do no I/O, so a stored run can be checked again.

No check reads another's result. INVALID cites the records that contradict each other. VALID covers only what was
examined: a check with nothing to examine is SKIPPED, and one whose evidence is incomplete is UNKNOWN.

Safety (INVALID):

* `linearizability`: calls have a legal order under a model. `edn` parses and prints values in Jepsen's notation.
* `traces`: the nodes' own traces show legal Raft transitions, and one leader at a time.
* `statuses`: the polled node statuses do not contradict each other.

Liveness (OUTAGE) and crashes (CRASH):

* `outages`: the cluster serves whenever it must. `majorities` says when a majority was healthy.
* `crashes`, `logs`, `python_tracebacks`: no node exits by itself, hangs during shutdown, or logs a panic.
* `waivers`: the reasons to tolerate a crash or an outage, such as an injected disk error.

Confidence in a verdict:

* `fault_coverage`: the faults had an effect, and the bench did not fail.
* `client_errors`, `unrecorded`: whether a client error or another client's writes may explain a violation.
* `certainty`: whether a violation in an unfinished run is final.

Diagnosis:

* `notes`: the events around a violation.
* `suspects`: the state of the nodes that served it, and its failure signature.
* `preconditions`: the events that another run needs to reproduce it.

The checks of what clients read and write belong to their workload: see `bench.workloads`.
`bench.verdicts.table` has the record of each check.
"""
