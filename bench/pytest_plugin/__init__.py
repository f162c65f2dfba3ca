"""Clusters as pytest fixtures. docs/guides/pytest.md is the manual.

* `plugin`: declares the options, fixtures and hooks. `options`: validates the options' values.
* `runs`: starts and checks the clusters of a test. `reporting`: shows the results.
* `cases`: runs case files and search rounds as tests.
* `time_limits`: ends a test that hangs.
"""

pytest_plugins = ["bench.pytest_plugin.plugin"]
