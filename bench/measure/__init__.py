"""Benchmarks of live clusters: failover, election, start, write latency and throughput.

`experiments` takes the samples; `results` summarizes and draws them.
Samples alternate between systems, so that background load affects them equally.
docs/performance.md has targets and figures.
"""
