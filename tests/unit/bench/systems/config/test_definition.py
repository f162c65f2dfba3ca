"""The table of what a system config enables."""

from bench.core.capabilities import CAPABILITIES
from bench.systems.config.definition import NEEDED_ACTIONS, NEEDED_KEYS, NEEDS_ONE_SHARD, ruled_out
from bench.systems.config.schema import GUARANTEES, Role, SystemConfig
from bench.workloads import FUNCTIONS


def test_the_table_names_only_known_capabilities() -> None:
    limited = SystemConfig(
        command="db",
        client="db.py",
        roles={"data": Role(count=1)},
        join_arguments="",
        unsupported=("restart", "leader"),
    )
    names = {*NEEDED_ACTIONS, *NEEDED_KEYS, *NEEDS_ONE_SHARD}
    for consistency in GUARANTEES["consistency"]:
        for capabilities, _ in ruled_out(limited, {"consistency": consistency}):
            names.update(capabilities)
    assert names <= {*CAPABILITIES, *FUNCTIONS}
