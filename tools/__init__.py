"""Tools for the maintainers of this repository. They are not installed.

Run one from the root of the repository, as in `python -m tools.calibrate --help`.

* `references`: the pages of docs/reference that come from the code.
* `fuzz_node`: the search for bugs of the bundled node, in the simulator.
* `calibrate`: how soon `explore` finds the known problems of third-party systems.
* `compare_speed`, `compare_search`: the speed of the simulator, and of a search, at two commits.
* `time_sets_and_counters`, `time_transactions`: the time and memory that `check` needs for long histories.
  `check_timing` has their common parts, and is no command.
* `time_linearizability`, `time_sets_and_counters`, `time_transactions`: the time and memory that `check` needs for
  long histories. `check_timing` has their common parts, and is no command.
* `time_report`: how long a browser takes to open the report of 100,000 operations.
* `time_logs`: the time, memory and disk space that a node's large log costs.
* `time_empty_test`: the fixed cost of a pytest test.
* `ext4.compare`: the model of a power loss against a real kernel in QEMU.
* `arm64.guest`: the main tests, a power loss and clock jumps on arm64 Linux in QEMU.
* `network.compare`: the bench's links against a real kernel with nftables.
* `network.races`: cuts and heals under load.
"""
