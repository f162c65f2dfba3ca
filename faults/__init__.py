"""Fault injection for a cluster of processes on one machine, independent of their protocol.

Each directed link is a Toxiproxy proxy per port: to reach B, A dials the listener of A->B. A fault therefore affects
one direction, and its state can be read back from the server.

Effects on TCP
--------------
* *Blackhole* (`timeout` toxic) drops bytes while the connection looks healthy. A close still gets through. Healing
  closes the connections, because a stream with a gap is unusable.
* *Refuse* (proxy disabled) closes connections and refuses new ones.
* *Hold* (a `latency` of a year) delivers bytes after healing, unless the program has abandoned the connection by
  then, as etcd does after five seconds.
* *Delay* adds latency without reordering. *Limit* caps the bandwidth.
* A TCP proxy cannot lose, duplicate or reorder single messages. `toxicity` looks like loss, but is drawn once per
  connection.

Overlapping faults
------------------
A fault injected by a `with` block ends with the block. A fault injected by a command lasts until the next command of
the same kind. `heal` ends both. Overlapping faults combine: the strictest cut wins (refuse > blackhole > hold), the
lowest limit wins, and latencies add up. Replacing a hold with a stricter cut discards the held bytes. A node stays
stopped until every fault that stops it has ended.

Modules
-------
* Model: `links`, `cuts`, `nodes`, `active`, `keep_on_failure`.
* Network: `network`, `toxics`, `toxiproxy`, `batched_http`, `listening`, `sockets`.
* Processes: `processes`, `keeper`, `shared_memory`, `supervisor`, `lifeline`, `signals`, `wall_clock`.
* Syscalls and disks: `syscalls`, `syscall_probe`, `seccomp`, `syscall_files`, `power_loss`, `sparse_files`.
* Support: `install`, `go_build`, `errors`, `private_api`, `unpatched`.
"""
