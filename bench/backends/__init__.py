"""The two implementations of `bench.cluster.backend.protocol.Backend`.

* `live`: real processes behind Toxiproxy, for any system.
* `simulated`: the bundled node in virtual time, where a seed repeats a run exactly.
"""
