"""The liveness checks, and the wording of an OUTAGE.

* `liveness`: a healthy majority serves requests, and the cluster recovers from its faults. `service` says when that is
  due. `client_links` excuses failures while clients cannot reach a possible leader, and `untried_nodes` while they do
  not use it.
* `views`: the nodes of a healthy cluster agree on its members and its leader.
* `operators`: leadership transfers and membership changes succeed in an idle, healthy cluster.
* `followers`: whether a follower refuses a request by design.
* `availability`: enough operations succeeded.
* `unproven_outages`: no fault ended while a majority had been serving nothing for seconds.
* `messages`: the headline, the responses and the advice for an outage.
"""
