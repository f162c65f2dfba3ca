"""The search for failing cases: seed -> random case -> violation -> minimal case.

* `cases` generates the case of each seed: rounds on one cluster of real processes.
  `selection` chooses the rounds that apply, and `order` the one that a case runs next.
* `case_runner` runs one case, and returns its `case_result`. `context` decides how long that case runs.
* `explore` runs many `seeds` on many workers, and adds each case to the `search_result`, which is stored for --resume.
  `progress` follows one command's cases, by their events and their results.
  `attempts` keeps the violations of cases that never return a result.
  `summary` says what a search has tested, and `changes` ranks the ways to test more.
  `settings_probe` measures for `doctor` whether the system's settings suit a search.
* `pool` and `dask_cluster` start the workers, and `load` chooses their number. `remote` runs cases elsewhere.
* `replay` attempts a failed case again. `shrink` reduces it, and `shrinker` budgets that and saves a reliable result.
"""
