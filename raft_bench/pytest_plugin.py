"""The entry point for pytest."""

pytest_plugins = ["bench.pytest_plugin"]
