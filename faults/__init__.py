"""Fault injection for a cluster of processes on one machine, independent of their protocol.

Each directed link is a Toxiproxy proxy per port: to reach B, A dials the listener of A->B. A fault therefore affects
one direction, and its state can be read back from the server.

Effects on TCP
--------------
* *Blackhole* drops packets (`network.firewall`). Nothing connects or closes through it, the kernel's timers fire, and
  TCP retransmits after healing. A node without power is silent in the same way.
* *Strand* drops only the packets of the connections that are open. *Reset* ends these connections.
* *Refuse* (proxy disabled) closes connections and refuses new ones.
* *Hold* (a `latency` of a year) delivers bytes after healing, unless the program has abandoned the connection by
  then, as etcd does after five seconds.
* *Delay* adds latency without reordering. *Limit* caps the bandwidth.
* A TCP proxy cannot lose, duplicate or reorder single messages. `toxicity` looks like loss, but is drawn once per
  connection.

Overlapping faults
------------------
Overlapping faults end independently, and their effects combine: the strictest cut wins (refuse > blackhole > hold), the
lowest limit wins, and latencies add up. Replacing a hold with a refusal discards the held bytes. A node stays
stopped until every fault that stops it has ended.

Modules
-------
* `kinds`: the faults, one class each. Start here to add one.
* The model, which the simulator shares: `links`, `cuts`, `nodes`, `active`, `keep_on_failure`.
* The mechanisms, a package each: `network`, `processes`, `syscalls`, `disk`.
* Support: `install`, `arguments`, `errors`, `phrases`, `unpatched`.
"""
