"""One run, from its specification to its stored verdict.

* `runner`: the lifecycle of every run. `specs` has its inputs, and `outcomes` turns its errors into results.
* `checking`, `early_checks`: the execution of its checks, at its end and before. `result` has what they found.
* `store`, `manifest`, `folders`: its folder on disk. `private_files` protects its files that have a secret.
* `sources`: the hashes of its system config and rounds.
* `round_files`, `case_file`: the loaders of the rounds and cases that users name.
* `scenario_replay`, `history_file`: the replay of a pytest file, and the check of a history from another tool.
* `reproduction`: repeated attempts that decide whether a stored violation is fixed.
* `failed_test`, `places`, `build`: the test that has failed in a run, where it failed, and on which code.
  `repetition` and `shared_attempts` count the attempts of its replay.
* `interactive`, `timeout_variables`: the case recorded from `up`, and the environment variables that `up` reads.
"""
