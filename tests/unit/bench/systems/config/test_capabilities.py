"""The table of what a system config enables."""

from bench.core.capabilities import CAPABILITIES
from bench.systems.config.capabilities import REQUIREMENTS
from bench.workloads import FUNCTIONS


def test_the_table_names_only_known_capabilities() -> None:
    assert {name for row in REQUIREMENTS for name in row.enables} <= {*CAPABILITIES, *FUNCTIONS}
