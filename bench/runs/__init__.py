"""One run, from its specification to its stored verdict.

* `runner`: the lifecycle of every run. `specs` has its inputs, and `outcomes` turns its errors into results.
* `checking`, `early_checks`: the execution of its checks, at its end and before. `result` has what they found.
* `store`, `manifest`, `folders`: its folder on disk. `private_files` protects its files that have a secret.
* `sources`: the hashes of its system config and rounds.
* `round_files`: the loader of the rounds that users name.
* `timeout_variables`: the environment variables that `up` reads.
"""
