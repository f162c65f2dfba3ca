"""The way from a run's evidence to its results. This package does no I/O.

* `table`: the record of each built-in check, and which of them a run gets.
* `checklist`: the recovery checks that a run must pass to be VALID.
* `revision`: the steps that run the checks, and then revise their results.
"""
