"""Analyses of a run's evidence that several checks and reports share. All are pure functions.

* `membership`: the nodes that are members, and must therefore return to service.
* `other_clients`: the requests that the history lacks, and the keys that they write.
* `periods`: the times in which faults were active and nodes were down.
* `views`: how the nodes disagree on the members and the leader, and since when.
* `backoff`: the time after a fault in which TCP may keep a link silent.
"""
