"""Link faults on Toxiproxy, and the observation of sockets.

* `proxies` keeps the links in the state of their faults, by two mechanisms. `firewall` drops packets, on sockets that
  it has `child_sockets` from Toxiproxy. `toxics` delays, limits, holds and refuses with Toxiproxy's own features.
  `backlogs` decides when it is safe to change them.
* `datagrams` carries the UDP of connected sockets, which Toxiproxy cannot.
* `toxiproxy` runs the servers, and `batched_http` sends them several calls at once.
* `sockets` and `traffic` show which ports are open, and what has been sent. `relay` shows the bytes.
* `listening` has the server that stands in for a dead node.
* `http_client` sends the frequent requests to nodes.
"""
