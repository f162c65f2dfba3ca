"""One run, from its specification to its stored verdict.

* `runner`: the life of every run. `specs` has its inputs, and `outcomes` turns its errors into results.
* `checking`: the selection and execution of its checks.
* `store`, `manifest`, `folders`: its folder on disk.
* `round_files`, `case_file`: the loaders of the rounds and cases that users name.
* `scenario_replay`, `history_file`: the replay of a pytest file, and the check of a history from another tool.
* `interactive`, `checkup`, `benchmarks`: the runs of `up`, `doctor --system` and `measure`.
"""
