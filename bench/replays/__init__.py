"""The repetition of a stored failure, and the answer whether it is fixed.

* `reproduction`: the one rule. It decides from the plain values of `records`, and `answers` words its answer.
* `violations`, `rates`, `places`: the recognition of a stored violation in another run, and how often it recurs.
* `build`, `project`: the code on which a failure occurred, and its state in Git.
* `case_attempts`: the attempts of a case. `case_file` loads one, and `interactive` records one from `up`.
* `shared_attempts`: the attempts of a test, across pytest's workers. `failed_test` finds that test in a run.
* `scenario_replay`: the replay of a known bug's pytest file.
"""
