"""The search for failing cases: seed -> random case -> violation -> minimal case.

* `cases`, `sequences`, `kill_loops`: the case of each seed.
* `trial`: the result of one case. `worlds`: running and shrinking cases, simulated or live.
* `explore`: many seeds on many workers. `campaign`: results that are stored and merged.
* `pool`, `dask_cluster`: the workers. `remote`: live cases on another machine.
* `shrink`: tries the smaller cases that `reductions` proposes.
"""
