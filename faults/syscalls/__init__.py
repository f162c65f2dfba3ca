"""System call interception without root.

* `interceptor`: redirects connections to the links, and injects disk faults.
* `seccomp`, `pidfd`: bindings for the kernel's interfaces.
* `syscall_files`: reports each call's files to the power loss emulation.
* `full_disk`: decides which calls fail with ENOSPC.
* `synchronous`, `aio`: disk faults for O_SYNC writes and Linux AIO.
* `breakpoints`: stops a process at a file syscall.
"""
