"""Fault injection for a cluster of processes on one machine, independent of their protocol.

Each directed link is one Toxiproxy proxy: to reach B, A dials the listener of A->B. A fault therefore affects one
direction, and its state can be read back from the server.

Effects on TCP
--------------
* *Blackhole* (`timeout` toxic) drops bytes while the connection looks healthy. A close still gets through. Healing
  closes the connections, because a stream with a gap is unusable.
* *Refuse* (proxy disabled) closes connections and refuses new ones.
* *Hold* (`bandwidth` toxic, rate 0) delivers bytes after healing, unless the program has abandoned the connection by
  then, as etcd does after five seconds.
* *Delay* adds latency without reordering. *Limit* caps the bandwidth.
* A TCP proxy cannot lose, duplicate or reorder single messages. `toxicity` looks like loss, but is drawn once per
  connection.

Overlapping faults
------------------
A `with` block's fault ends with the block. A command's fault ends when the next command of its kind replaces it. `heal`
ends both. Active faults add up: the strictest cut (refuse, blackhole, hold) and the lowest limit win, and latencies
add. A stricter cut discards held bytes. A node runs when no active fault stops it.

Modules
-------
* Model: `links`, `cuts`, `nodes`, `active`, `keep_on_failure`.
* Network: `network`, `toxics`, `toxiproxy`, `batched_http`, `listening`, `sockets`.
* Processes: `processes`, `lifeline`, `signals`.
* Syscalls and disks: `syscalls`, `syscall_probe`, `seccomp`, `syscall_files`, `power_loss`, `sparse_files`.
* Support: `install`, `go_build`, `errors`, `private_api`.
"""
