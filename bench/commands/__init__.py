"""The commands that `bench.cli` lists. Each parses its arguments, calls the bench, and prints the result.

Shared by all: `options` (arguments), `showing` (terminal output), `reporting` (JSON and JUnit), `failing` (errors).
"""
