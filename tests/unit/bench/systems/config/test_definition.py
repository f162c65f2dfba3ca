"""The table of what a system config enables."""

from pathlib import Path

import pytest

from bench.core.capabilities import CAPABILITIES
from bench.systems.config.definition import NEEDED_ACTIONS, NEEDED_KEYS, NEEDS_ONE_SHARD, load, ruled_out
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


@pytest.mark.parametrize("name", ["status", "term"])
def test_a_function_beside_leader_is_refused_unless_something_calls_it(name: str, tmp_path: Path) -> None:
    def why_no_leader(body: str) -> str | None:
        (tmp_path / "client.py").write_text(f"def connect(): ...\ndef {name}(db): ...\ndef leader(db): {body}")
        return load(SystemSpec(str(tmp_path))).why_unsupported("leader")

    (tmp_path / "system.toml").write_text('command = "db {client}"\nclient = "client.py"')
    with pytest.raises(UserError, match=f"nothing calls the function {name}"):
        why_no_leader("...")
    assert why_no_leader(f"return {name}(db)") is None
