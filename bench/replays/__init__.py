"""The repetition of a stored failure, and the answer whether it is fixed.

* `reproduction`: repeated attempts that decide whether a stored violation is fixed.
* `case_file`, `interactive`: the case that a user names, and the case recorded from `up`.
* `failed_test`, `places`, `build`: the test that has failed in a run, where it failed, and on which code.
  `repetition` and `shared_attempts` count the attempts of its replay.
* `scenario_replay`: the replay of a known bug's pytest file.
"""
