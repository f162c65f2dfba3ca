"""Link faults on Toxiproxy, and the observation of sockets.

`proxies` applies the active faults to the links. It uses `firewall` to drop packets, and `toxics` to delay, throttle,
hold and refuse traffic. Toxiproxy carries only TCP, so `datagrams` relays UDP.
"""
