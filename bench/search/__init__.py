"""The search for failing cases: seed -> random case -> violation -> minimal case.

* `cases`: the case of each seed: a random schedule in the simulator, and rounds on real processes.
  `selection`: the rounds that apply. `summary`: what they have tested.
* `trial`: the result of one case. `worlds`: running and shrinking cases, simulated or live.
* `explore`: many `seeds` on many workers. `campaign`: results that are stored and merged.
* `pool`, `dask_cluster`: the workers. `load`: their number. `remote`: live cases on another machine.
* `shrink`: tries the smaller cases that `reductions` proposes.
"""
