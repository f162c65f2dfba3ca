"""Benchmarks of live clusters: failover, election, start, write latency and throughput.

`experiments` takes the samples with the cheap HTTP clients of `load`; `results` summarizes and draws them. Systems are
measured by turns, so that other load on the machine affects all alike. docs/performance.md has targets and figures.
"""
