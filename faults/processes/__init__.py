"""The processes of nodes: start, stop, pause, kill, and their wall clocks.

`managed` is the interface. A `supervisor` holds all processes of one node and removes their `shared_memory`, and
`lifeline` ends it with the bench. `launcher` runs several programs as one node. `signals` handles those sent to the
bench, and `signal_monitor` recognizes those that a user sends to a node.
`private_multiprocessing` has the forkserver that starts them.
`tracing` lets a debugger attach, and `registers` shows where a stopped process is.
`syscall_probe` tests whether a process's system calls can be intercepted here.
"""
