"""System call interception without root.

`interceptor` receives a program's calls through `seccomp`, and passes most to `socket_handler` or `disk_handler`.
"""
