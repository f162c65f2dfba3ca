"""Stack dumps of a node's processes, taken from outside while they keep running.

* `runtimes`: the table of runtimes, with the way to dump and to debug each.
* `go`, with `go_symbols`: reads the goroutines from the process's memory.
* `jvm`, `python`, `native`: get the stacks from the JVM, py-spy and gdb.
* `hooks/`: code that Python and Node.js load on request, to dump their async tasks. `hook_files` calls it.
* `threads`: the `Thread` and `Frame` types that they all return.
"""
