"""The search for failing cases: seed -> random case -> violation -> minimal case.

* `cases` generates the case of each seed: rounds on one cluster of real processes.
  `selection` chooses the rounds that apply, and `order` picks a case's next round.
  `memory` has the attempts of earlier searches, and `budget` says whether a round fits into the time.
* `case_runner` runs one case, and returns its `case_result`. `context` decides how long that case runs.
* `explore` runs many `seeds` on many workers, and adds each case to the `search_result`, which is stored for --resume.
  `progress` tracks running and finished cases, and keeps the violations of cases that never return a result.
  `summary` reports what a search tested and skipped, with the `round_totals`. `changes` ranks the ways to test more.
  `settings_probe` measures for `doctor` whether the system's settings suit a search.
* `pool` and `dask_cluster` start the workers, and `capacity` chooses their number.
* `case_options` applies the user's options to a stored case.
* `replay` reruns a failed case. `shrink` generates smaller cases, and `shrinker` limits the time and saves the best.
"""
