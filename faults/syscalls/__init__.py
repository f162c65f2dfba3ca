"""System call interception without root.

`interceptor` receives a program's calls through `seccomp`, and uses the other modules to handle them.
"""
