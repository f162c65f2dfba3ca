"""Stack dumps of a node's processes, taken from outside while they keep running.

* `runtimes`: the table of runtimes, with the way to dump and to debug each.
* `go`, with `go_symbols`: reads the goroutines from the process's memory.
* `jvm`, `python`, `nodejs`, `native`: ask the JVM, py-spy, a hook and gdb.
* `hooks/`: code that Python and Node.js load on request, for the waits that no thread shows. `hook_files` calls it.
* `threads`: what all of them return.
"""
