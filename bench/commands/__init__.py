"""The commands that `bench.commands.main` lists. Each parses its arguments, calls the bench, and prints the result.

Shared helpers: `options` (arguments), `output` (terminal output), `ci_output` (JSON and JUnit), `errors`.
"""
