"""Checks that turn the evidence of a run into results. They do no I/O, so a stored run can be checked again.

A result says what happened, and no check changes another's verdict. INVALID cites the records that contradict each
other. VALID covers only what was examined: a check with nothing to examine is SKIPPED, and one whose evidence is
incomplete is UNKNOWN.

* `traces`: the nodes' own traces show legal Raft transitions, and one leader at a time.
* `statuses`: the polled node statuses do not contradict each other.
* `linearizability`: calls have a legal order under a model. Uses `models` and `order_search`.
* `sets_and_counters`: two of those models, checked without a search.
* `calls`, `edn`, `jepsen`: a run's operations as such calls; the notation and the events of Jepsen's histories.
* `liveness`, `majorities`: OUTAGE, if a healthy majority serves nothing, or the cluster does not recover.
* `views`: OUTAGE, if the nodes of a healthy cluster keep disagreeing on its members or its leader.
* `operators`: OUTAGE, if a transfer or a change of members keeps failing in an idle, healthy cluster.
* `followers`: whether a member that refuses a request does so by design.
* `crashes`, `logs`: CRASH, if a node exits by itself, hangs at a stop, or logs a panic.
* `symptoms`, `waivers`: what checks report as data, and the one table of the reasons for which that may pass.
* `certainty`: whether a violation in an unfinished run stands, whatever happens next.
* `notes`: the other events around a result, for its notes and for the system config's `expected`.
* `availability`, `fault_coverage`: UNKNOWN, if too few operations succeeded or the faults missed. ERROR, if the
  bench failed.
* `unrecorded`: how far the writes of other clients cast doubt on a violation.

The checks of what clients read and write belong to their workload: see `bench.workloads`.
`bench.runs.check_table` lists all checks.
"""
