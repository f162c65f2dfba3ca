"""The white-box checks, which read the traces that nodes write of their own Raft transitions and leases.

* `transitions`, `rules`, `state`: every traced transition is legal in Raft.
* `leaderships`: one leader at a time.
* `clocks`: the bound on drift that leases need.
"""
