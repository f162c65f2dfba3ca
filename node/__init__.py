r"""A Raft server with Konsul's configuration, endpoints and metrics: ``python -m node``.

`node.server` is the whole server without I/O: Raft (`node.raft`), the key-value store (`node.machine`), pending
requests, membership changes and snapshots. The bench simulates this same code in virtual time. In a live process one
thread (`node.driver`) owns the server, and all other threads reach it through an inbox:

    peers --> web.peer_api ---\                     /--> disk       (sqlite3, one fsync per round; snapshots)
                               >--> driver: server -+---> transport --> peers
    client -> web.client_api -/        |             \--> trace     (one JSON line per transition)
                                       \--> Status, a frozen value that the HTTP threads read

The driver works in rounds. Safety depends on the order of these steps:

1. Drain the inbox and pass everything to the server.
2. Persist hard state and entries in one transaction, with one fsync.
3. Notify the server, which applies committed entries and releases its messages. Sending earlier is unsafe: after a
   crash the node could vote twice in a term, or lose an entry that it has acknowledged.
4. Write the trace, publish the new `Status`, send the messages, and then respond to clients.
5. Sleep until the next inbox item or the server's deadline.

A background thread writes snapshots from a copy of the state. Making the copy takes a few milliseconds.

Rules
-----

* A failed fsync ends the process. The kernel may have dropped the dirty pages and may report success next time, so a
  retry is unsafe.
* A node claims leadership only while its lease holds. Every response checks the lease against the clock
  (`Status.is_leader_at`), because a paused process may respond before its driver runs again.
* Raft messages and client requests use separate ports and threads, so writes waiting for a quorum cannot block votes.
* A request succeeds, definitely fails, or has an unknown outcome. See `node.web.replies`.
* A node refuses to start if its data folder is damaged, in use, or another node's. It tolerates only a damaged
  snapshot: it falls back to the previous one and replays the log.
* All decoders are created before any thread starts (see `node.wire`).

Modules
-------

* Startup: `__main__`, `config`, and `standalone` for running without Raft.
* Pure: `server`, `raft`, `machine`, `client_requests`, `errors`, `pending`, `changes`, `snapshots`, `status`,
  `rounds`, `peers`, `records`, and `seeded_bugs` (seeded bugs).
* I/O: `driver`, `disk`, `trace`, `web`, `metrics`, `meters`, `wire`, `transport`, `dialling`, `identity`.

This package imports neither `bench` nor `faults`. Live runs start it as a command, like any other system. Only the
simulation imports it, and only its pure modules.
"""
