"""The search for failing cases: seed -> random case -> violation -> minimal case.

`cases` turns each seed into a case, using `bench.core.random_schedules`, `sequences` or `kill_loops`. `trial`
simulates one case, `pool` simulates many in parallel, and `live` runs them on real processes. `shrink` tries the
smaller cases that `reductions` proposes.
"""
