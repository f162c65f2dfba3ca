"""Control of a running cluster from other terminals and from a browser.

Each cluster serves its `commands` through an HTTP `api`. A `client` finds that server in the `registry`.
The server of a test's cluster starts `on_demand`.
"""
