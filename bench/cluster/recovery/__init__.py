"""The recovery phase of every run, which heals all faults and makes each member show that it serves the right data.

* `phase`: its steps. On request, it also finds out what ends a stall.
* `checklist`: the table of what each member must show, and the check of that table.
* `attempt`: the requests for the open rows of that table.
* `convergence`: the wait until all members have caught up and agree.
* `probes`: the writes that a wait sends meanwhile, and the nodes that may get them.
* `service_probes`: the requests by which the bench measures an outage before the recovery phase.

docs/reference/results.md describes the recovery phase for users.
"""
