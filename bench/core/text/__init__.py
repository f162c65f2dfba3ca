"""Display text, shared by checks, reports and the live page. No logic depends on it.

* `phrases`: short descriptions of operations, and of the faults that prevent an election.
* `events`: each record of a run as a phrase, with the nodes, terms and indexes that it concerns.
* `event_listing`: those events as lines, in time order.
"""
