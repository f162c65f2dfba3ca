"""The interception of a program's system calls, without root.

The `interceptor` redirects connections to the links and applies disk faults. `seccomp` is the kernel's interface, and
`syscall_files` reports each call's files to the emulation of power loss.
"""
