"""The search for failing cases: seed -> random case -> violation -> minimal case.

`cases` turns each seed into a case, using `bench.core.random_schedules`, `sequences` or `kill_loops`. `trial`
simulates one case. `explore` simulates many, on a local `pool` or a `dask_cluster`, and `campaign` stores and merges
its results. `live` runs cases on real processes. `shrink` tries the smaller cases that `reductions` proposes.
"""
