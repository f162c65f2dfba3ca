"""Clusters as pytest fixtures. Start at `plugin`; docs/guides/pytest.md is the manual."""

pytest_plugins = ["bench.pytest_plugin.plugin"]
