"""Node processes: start, shutdown, pause, kill and clock jumps.

* `managed`: the interface. `launcher`: runs several programs as one node.
* `supervisor`: owns all processes of one node, and removes their `shared_memory`.
* `lifeline`: makes a child die with the bench.
* `signals`: handles signals to the bench. `signal_monitor`: detects signals that a user sends to a node.
* `private_multiprocessing`: the forkserver. `private_api`: guards for other projects' private APIs.
* `wall_clock`: clock jumps.
* `proc`: cheap reads of /proc. `registers`: the registers of a stopped process. `tracing`: lets a debugger attach.
* `syscall_probe`: tests whether this machine supports the syscall interceptor.
"""
