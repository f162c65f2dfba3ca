"""Faults of processes, disks, clocks and links, for a cluster on one machine, independent of its protocol.

Each fault is one class in `faults.kinds`. **To add a fault, follow the steps in that package's docstring.** The other
modules hold the state that faults change, and the mechanisms that apply it to real processes. Nothing here imports
`bench`, which decides when a fault begins and records it (`bench.cluster.backend.injector`).

Modules
-------
* `kinds`: the faults, and the interfaces on which they act.
* The state, which the simulator shares: `nodes` and `links` define it, and `active` sums it over overlapping faults.
  `cuts` computes the links of a partition. `keep_on_failure` leaves faults active after an exception.
* The mechanisms, a package each: `network` (proxies and packet drops), `processes` (signals and wall clocks),
  `syscalls` (the interceptor) and `disk` (power loss and damage). `bench.backends.live` implements the interfaces with
  them.
* `host`: the few things that differ between Linux and other systems, such as macOS.
* `locks`: thread locks that Ctrl-C or a time limit cannot leave held.

Effects on TCP
--------------
Each directed link is a Toxiproxy proxy per port: to reach B, A dials the listener of A->B. A fault can therefore affect
one direction only.

* *Blackhole* drops packets (`network.firewall`). Nothing connects or closes through it, the kernel's timers fire, and
  TCP retransmits after healing. A node without power is silent in the same way.
* *Strand* drops only the packets of the connections that are open. *Reset* ends these connections.
* *Refuse* (proxy disabled) closes connections and refuses new ones.
* *Hold* (a `latency` of a year) delivers bytes after healing, unless the program has abandoned the connection by
  then, as etcd does after five seconds.
* *Delay* adds latency without reordering. *Bandwidth* caps the throughput.
* A TCP proxy cannot lose, duplicate or reorder single messages. `toxicity` looks like loss, but is drawn once per
  connection.

Overlapping faults
------------------
Overlapping faults end independently, and their effects combine: the strictest cut wins (refuse > blackhole > hold), the
lowest limit wins, and latencies add up. Replacing a hold with a refusal discards the held bytes. A node stays
stopped until every fault that stops it has ended.
"""
