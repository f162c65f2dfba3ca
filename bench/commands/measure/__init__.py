"""The `measure` command, which runs the `benchmarks` and prints their `tables`."""
