"""Systems that a TOML file describes, with plain Python functions for protocols other than HTTP.

docs/guides/your-database.md is the manual, and `bench/systems/shipped` has examples.

`schema` declares the keys, `validation` checks their values, and `reading` parses the file. `definition` adds its
client file and programs. `system` is the adapter that starts each `node`. Clients send requests through `http` or
the user's `functions`.
"""
