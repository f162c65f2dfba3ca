"""The names that are the same in a checkout and in an installation.

* `api`: everything that your tests import.
* `round_helpers`: the steps that the built-in rounds share.
* `konsul`: the bundled node's endpoints and metrics, for tests of that node.
* `scenarios`: the built-in tests, for ``pytest --pyargs raft_bench.scenarios``.
* `pytest_plugin`: the fixtures. `__main__`: the commands.

The code is in `bench`, `faults` and `node`. A checkout has them beside this package, and the wheel inside it.
"""

import sys

from bench import scenarios

sys.modules[f"{__name__}.scenarios"] = scenarios  # Pytest finds it here, once it has loaded `pytest_plugin`.
