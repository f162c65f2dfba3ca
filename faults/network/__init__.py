"""Link faults on Toxiproxy, and the observation of sockets.

`proxies` keeps each link's proxies in the state of its faults, which `toxics` translates into Toxiproxy's terms.
`toxiproxy` runs the server, and `batched_http` sends it several calls at once. `listening` and `sockets` show which
ports are open and what a process has sent. `http_client` sends the frequent requests to nodes. `relay` shows
the traffic of connections as it passes.
"""
