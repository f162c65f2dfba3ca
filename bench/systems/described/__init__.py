"""Systems that a TOML file describes, with plain Python functions where HTTP is not spoken.

docs/your-database.md is the manual, and `bench/databases` has examples.

* `schema`, `templates`: the file, and the fields in braces.
* `system`: the adapter. `node`: one running node. `status`: its queries. `releases`: a version's programs.
* `http`, `functions`: the two kinds of client.
"""
