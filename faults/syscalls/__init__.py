"""The interception of a program's system calls, without root.

The `interceptor` redirects connections to the links and applies disk faults, and `seccomp` is the kernel's interface.
`syscall_files` reports each call's files to the emulation of power loss. `full_disk` decides which calls need space,
and `breakpoints` stops a process at a call. `pidfd` gives access to its descriptors.
"""
