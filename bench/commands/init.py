"""The `init` command: writes a system config to fill in, and a first test."""

import json
import re
import shlex
from pathlib import Path

import click
import jinja2

from bench import PROGRAM
from bench.systems.config.json_schema import json_schema
from bench.systems.spec import CONFIG_SUFFIX
from faults.errors import UserError
from faults.host import host
from faults.phrases import listed

SCHEMA_FILE = "system-config.schema.json"
"""The JSON Schema for editors, which all system configs in a folder share."""
NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]*")
"""A name that is valid in the names of Python files, and needs no quotes in a template."""


@click.command("init", epilog=f"Example: {PROGRAM} init mydb --client")
@click.argument("name", default="mydb")
@click.option("--client", "has_client", is_flag=True, help="Talk to the system through Python functions, not HTTP.")
@click.option("--no-data", is_flag=True, help="The cluster stores nothing, and only reports its members or its leader.")
def init_command(name: str, has_client: bool, no_data: bool) -> None:
    """Write a commented system config and a first test.

    NAME is the name of the system, and may begin with a folder. It is mydb by default. No file is overwritten.
    """
    path = Path(CONFIG_SUFFIX.sub("", name))
    if not NAME.fullmatch(path.name):
        raise UserError(f"invalid name {name!r}: it becomes the name of files; use letters, digits, - and _")
    module = path.name.replace("-", "_")
    config = path.with_suffix(".toml")
    client = path.with_name(f"{module}_client.py")
    test = path.with_name(f"test_{module}.py")
    to_edit = {config: "system.toml.jinja"}
    if has_client:
        to_edit[client] = "client.py.jinja"
    templates = to_edit | {test: "test_views.py.jinja" if no_data else "test.py.jinja"}
    if taken := [str(file) for file in templates if file.exists() or file.is_symlink()]:
        raise UserError(f"nothing was written: it would overwrite {listed(taken)}; choose another name or folder")

    fields = {"name": path.name, "client": client.name if has_client else "", "schema": SCHEMA_FILE, "program": PROGRAM}
    texts = {file: _render(template, {**fields, "has_data": not no_data}) for file, template in templates.items()}
    if not path.with_name(SCHEMA_FILE).exists():
        texts[path.with_name(SCHEMA_FILE)] = json.dumps(json_schema(), indent=2) + "\n"
    path.parent.mkdir(parents=True, exist_ok=True)
    for file, text in texts.items():
        with file.open("x", encoding="utf-8") as stream:
            stream.write(text)
        click.echo(f"wrote {file}")
    if reason := host.LACKS.get("interceptor"):
        click.echo(f"bench: warning: this machine cannot run your system: {reason}", err=True)
    click.echo(f"next: replace each TODO in {listed([str(file) for file in to_edit])}, and then run")
    click.echo(f"  {PROGRAM} doctor --system {shlex.quote(str(config))}")


def _render(template: str, fields: dict[str, object]) -> str:
    loader = jinja2.PackageLoader("bench.commands")
    environment = jinja2.Environment(
        loader=loader, trim_blocks=True, keep_trailing_newline=True, undefined=jinja2.StrictUndefined
    )
    return environment.get_template(template).render(fields)
