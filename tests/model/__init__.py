"""A model of a replicated system, on which the real `Cluster`, recovery phase and checks run in virtual time.

The model records what its bug has really done, so the bench's verdicts can be tested against ground truth.

* `system`: the nodes, their shape, their bug, and the ground truth.
* `backend`: the `Backend` around them.
* `experiment`: a test of the model as data, and the function that runs it.
* `strategies`: random experiments for Hypothesis.
* `toy`, `lists`: a variant with all workloads, whose nodes a test breaks by hand. It stands in for the live toys.
"""
