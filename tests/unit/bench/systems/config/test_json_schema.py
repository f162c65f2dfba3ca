"""The JSON Schema accepts what the bench accepts, and documents every key."""

from __future__ import annotations

import importlib
import json
import tomllib
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.systems.config.json_schema import json_schema
from bench.systems.config.schema import LISTS
from bench.systems.config.validation import FIELDS
from tests.docs import PAGES, ROOT
from tests.marks import require_tool

PATTERNS = ("bench/systems/shipped/*/system.toml", "examples/*/system.toml", "docs/**/*.toml", "tests/**/toys/*.toml")
CONFIGS = [str(file.relative_to(ROOT)) for pattern in PATTERNS for file in sorted(ROOT.glob(pattern))]


@pytest.fixture(scope="module")
def validator() -> Any:
    require_tool("jsonschema")
    jsonschema = importlib.import_module("jsonschema")
    schema = json.loads(json.dumps(json_schema()))
    kind = jsonschema.validators.validator_for(schema)
    kind.check_schema(schema)
    return kind(schema)


@pytest.mark.parametrize("file", CONFIGS)
def test_a_config_in_the_repository_is_valid(validator: Any, file: str) -> None:
    validator.validate(tomllib.loads((ROOT / file).read_text()))


@pytest.mark.parametrize("options", [[], ["--client"]])
def test_a_template_is_valid(validator: Any, options: list[str], tmp_path: Path) -> None:
    CliRunner().invoke(cli, ["init", str(tmp_path / "mydb"), *options])
    validator.validate(tomllib.loads((tmp_path / "mydb.toml").read_text()))


@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ('command = "db"', 'comand = "db"'),
        ('get = { path = "/", value = "v" }', 'get = { path = "/", valeu = "v" }'),
        ('leader = { name = "n" }', 'leader = { leader = "n" }'),
        ("roles.a.count = 1", "roles.a = { count = 1, client = false }"),
        ("expected = [{ exit = 1 }]", "expected = [{ exits = 1 }]"),
        ('ports = { http = "clients" }', 'ports = { http = "client" }'),
        ('ports = { http2 = "clients" }', 'ports = { 2http = "clients" }'),
        ('consistency = "eventual"', 'consistency = "eventul"'),
        ('isolation = "{level}"', 'isolation = "level"'),
        ("nodes = 3", 'nodes = "3"'),
    ],
)
def test_a_misspelt_key_or_value_is_invalid(validator: Any, right: str, wrong: str) -> None:
    assert validator.is_valid(tomllib.loads(right))
    assert not validator.is_valid(tomllib.loads(wrong))


def test_every_key_is_documented() -> None:
    schema = json_schema()
    tables = {"": schema, **schema["definitions"]}
    keys = {f"{name}.{key}": value for name, table in tables.items() for key, value in table["properties"].items()}
    assert [name for name, key in keys.items() if not key["description"].endswith(".")] == []


def test_the_reference_has_every_field() -> None:
    assert [name for name in (*FIELDS, *LISTS) if f"`{{{name}}}`" not in PAGES["docs/reference/system-config.md"]] == []


def test_the_schema_refers_to_no_other_file() -> None:
    text = json.dumps(json_schema())
    assert text.count('"$ref"') == text.count('"$ref": "#/definitions/') > 0
