"""`init` writes its files once, and a template says what to edit."""

from __future__ import annotations

import ast
import json
import re
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.commands.main import cli
from bench.systems.spec import SystemSpec
from faults.errors import UserError


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def bench(command: str) -> Result:
    return CliRunner().invoke(cli, command, catch_exceptions=False)


def files() -> dict[str, str]:
    return {str(file): file.read_text() for file in Path().rglob("*") if file.is_file()}


def test_the_files_name_each_other_and_the_next_command_is_printed() -> None:
    output = bench("init db/my-db --client").output

    written = files()
    assert set(written) == {"db/my-db.toml", "db/my_db_client.py", "db/test_my_db.py", "db/system-config.schema.json"}
    assert written["db/my-db.toml"].startswith("#:schema ./system-config.schema.json\n")
    assert '\nclient = "my_db_client.py"\n' in written["db/my-db.toml"]
    assert '"my-db.toml"' in written["db/test_my_db.py"]
    assert ast.parse(written["db/my_db_client.py"])
    assert "command" in json.loads(written["db/system-config.schema.json"])["properties"]
    assert output.endswith("doctor --system db/my-db.toml\n")


@pytest.mark.parametrize("existing", ["mydb.toml", "mydb_client.py", "test_mydb.py"])
def test_nothing_is_written_if_one_file_exists(existing: str) -> None:
    Path(existing).write_text("mine")
    result = bench("init --client")
    assert result.exit_code == 2
    assert files() == {existing: "mine"}
    assert existing in result.output


def test_a_second_config_keeps_the_schema_of_the_first() -> None:
    Path("system-config.schema.json").write_text("mine")
    assert bench("init second").exit_code == 0
    assert files()["system-config.schema.json"] == "mine"


@pytest.mark.parametrize("name", ["'my db'", "my.db", "db@1", "''", "."])
def test_a_name_that_would_break_the_files_is_refused(name: str) -> None:
    assert bench(f"init {name}").exit_code == 2
    assert files() == {}


def test_each_todo_is_reported_with_its_line_until_all_are_replaced() -> None:
    bench("init")
    config = Path("mydb.toml")
    todos = re.findall(r'= "TODO: (.*)"', config.read_text())
    assert len(todos) == 3
    for todo in todos:
        text = config.read_text()
        line = text[: text.index(f"TODO: {todo}")].count("\n") + 1
        with pytest.raises(UserError, match=rf"mydb.toml:{line}: .*replace it with {re.escape(todo)}"):
            _ = SystemSpec.parse("mydb.toml").definition
        config.write_text(text.replace(f"TODO: {todo}", "/{key}" if "path" in todo else "mydb"))
    assert SystemSpec.parse("mydb.toml").definition.why_unsupported("workload") is None


def test_the_templates_cover_a_system_without_failover_and_one_that_starts_in_steps() -> None:
    bench("init --client")
    written = files()
    assert "cluster.restart(writer)" in written["test_mydb.py"]
    assert re.findall(r"# def (\w+)\(db\):", written["mydb_client.py"]) == ["leader", "init", "ready"]


@pytest.mark.parametrize("options", ["", "--client"])
def test_a_cluster_without_data_needs_only_its_members(options: str) -> None:
    bench(f"init --no-data {options}")
    config = Path("mydb.toml")
    config.write_text(re.sub('"TODO: .*"', '"/mine"', config.read_text()))

    definition = SystemSpec.parse("mydb.toml").definition

    assert definition.why_unsupported("workload")
    assert definition.why_nothing_to_check() is None
