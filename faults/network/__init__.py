"""Link faults on Toxiproxy, and the observation of sockets.

* `proxies` applies the active faults to the links, through `firewall` and `toxics`.
* `firewall` drops packets on Toxiproxy's sockets, which `child_sockets` duplicates into this process.
* `toxics` delays, throttles, holds and refuses traffic. `backlogs` decides when it is safe to change a toxic.
* `datagrams` relays connected UDP sockets, because Toxiproxy carries only TCP.
* `toxiproxy` runs the servers, and `batched_http` pipelines requests to them.
* `sockets` lists open ports, `traffic` counts bytes, and `relay` passes them to an observer.
* `http_client` sends the frequent requests to nodes.
"""
