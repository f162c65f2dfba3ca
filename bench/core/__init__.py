"""The data and the protocols of a test, shared by live and simulated clusters.

* Inputs: a `case` has rounds, the `steps` of a run by hand, or a `schedule` of faults (`faults.kinds`). A `workload`
  generates the clients' `operations`. `expected` lists the exits and outages that are by design.
* The cluster: a `backend` runs the nodes. It has `capabilities`, reports each node's `status`, and raises `errors`.
* Outputs: a run leaves `evidence`, which is the `history`, the `timeline` and the nodes' traces. Checkers turn the
  evidence into a `verdict`, and `coverage` counts what was tested.
* Derived from the evidence: the `roster` of members, the `periods` of faults, and TCP's `backoff` after them.
* Display: `events` puts records into words, `event_listing` lists events as lines, and `phrases` describes operations.
* The user's files: `user_code` loads Python files, limits their time and formats their errors. `encodings` decodes
  text files.
"""
