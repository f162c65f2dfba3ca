"""The table of what a system config enables."""

from pathlib import Path

import pytest

from bench.core.capabilities import CAPABILITIES
from bench.systems.config.definition import NEEDED_ACTIONS, NEEDED_KEYS, NEEDS_ONE_SHARD, ruled_out
from bench.systems.config.schema import GUARANTEES, Role, SystemConfig
from bench.systems.spec import SystemSpec
from bench.workloads import FUNCTIONS
from faults.errors import UserError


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


def test_a_function_status_is_refused_without_its_table(tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text('command = "db {client}"\nclient = "client.py"')
    (tmp_path / "client.py").write_text("def connect(host, port, timeout_s): ...\ndef status(db): ...")
    with pytest.raises(UserError, match=r"client.py:2: .* add \[status\]"):
        SystemSpec.parse(str(tmp_path)).definition.why_unsupported("leader")
