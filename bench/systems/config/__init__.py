"""Systems that a TOML file describes, with plain Python functions for protocols other than HTTP.

docs/guides/your-database.md is the manual, and `bench/systems/shipped` has examples.

* `schema`, `templates`: the file, and the fields in braces. `definition`: the file with its client and programs.
* `json_schema`: the keys with their documentation, for editors and for the reference.
* `capabilities`: what each key or function enables. `probes`: the checks of a new cluster.
* `system`: the adapter. `node`: one running node. `status`: its queries. `releases`: a version's programs.
* `http`, `functions`: the two kinds of client. `queries`: requests to a node that may hang.
  `threads`: the threads in which both wait.
* `helpers`: the programs that run once per cluster. `extending`: inheritance from a shipped system config.
* `diagnosis`: setup mistakes that keep a cluster from starting. `tls`: HTTPS to the nodes.
"""
