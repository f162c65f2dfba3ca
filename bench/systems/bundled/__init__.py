"""The adapter for the bundled node.

* `konsul`: its settings and capabilities.
* `konsul_http`: the client for its HTTP API.
* `module`: the launcher that runs it as a Python module.
"""
