"""Support for running a user's Python files, such as rounds, clients and models.

* `loading`: executes a file as a module, and rewrites its assertions as pytest does.
* `timeouts`: interrupts code that hangs.
* `tracebacks`: formats errors without the bench's own frames.
"""
