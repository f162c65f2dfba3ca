"""Stack dumps of a node's processes, taken from outside while they keep running.

`runtimes` picks the module for a process's language.
"""
