"""Text for people, which checks, reports and the live page share. Code never decides anything by it.

* `phrases`: short descriptions of operations, and of the faults that prevent an election.
* `events`: each record of a run as a phrase, with the nodes, terms and indexes that it concerns.
* `event_listing`: those events as lines, in time order.
"""
