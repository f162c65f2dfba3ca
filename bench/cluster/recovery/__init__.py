"""The recovery phase, which ends every run: heal all faults, and verify that each member serves the right data.

* `phase`: the steps of the phase, and the optional diagnosis of a stalled cluster.
* `checklist`: the table of recovery checks, and the verdict on it.
* `attempt`: sends the requests for the checks that have not passed yet.
* `convergence`: waits until all members have caught up and agree.
* `probes`: writes that make an idle cluster progress during a wait.
* `service_probes`: requests that measure an outage before the recovery phase.

docs/reference/results.md describes the recovery phase for users.
"""
