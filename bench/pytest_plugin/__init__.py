"""The work behind the fixtures of `bench.entry_points.plugin`. docs/pytest.md is the manual.

`options` reads the configuration, `runs` starts and checks clusters, and `reporting` shows results.
"""

pytest_plugins = ["bench.entry_points.plugin"]
