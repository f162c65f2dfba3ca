"""The data of a test, shared by live and simulated clusters.

* Inputs: a `case` has one `body`: rounds, the `steps` of an interactive run, or a `schedule` of faults
  (`faults.kinds`). A `workload` generates the clients' `operations`. `expected` lists the exits and outages that are by
  design. `files` reads the files in which users write these, and `encodings` decodes them.
  `secrets` finds their passwords and tokens in a text.
* The cluster has `capabilities`, reports each node's `status`, and raises `errors`.
  `cluster_status` is the state of a whole running cluster.
* Outputs: a run leaves `evidence`, which is the `history`, the `timeline` and the nodes' traces. Checkers turn the
  evidence into a `verdict`, and `coverage` counts what was tested. `violation` identifies a failure across runs.
  `values` shows keys and values, so that their differences are visible.
* Subpackages: `analysis` derives shared facts from the evidence, `text` formats it for display, and `user_code` runs a
  user's Python files.
"""
