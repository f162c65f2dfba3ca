"""A sample system config, and a loader for the text of others."""

from pathlib import Path

from bench.systems.config.reading import read
from bench.systems.config.schema import SystemConfig

CONSUL_LIKE = """
command = "./mydb --id {node} --peers {peers}"
each = "{node}=http://{peer}"

[put]
path = "/kv/{key}"
body = { value = "{value}", note = ["for {key}"] }
index = "index"
failed_statuses = [503]

[get]
path = "/kv/{key}?fresh"
value = "found[0].value"
index = "found[0].index"

[cas]
path = "/kv/{key}"
body = { value = "{value}", cas = "{expected}" }
succeeded = "done"
"""


def load_config(tmp_path: Path, text: str = CONSUL_LIKE) -> SystemConfig:
    file = tmp_path / "mydb.toml"
    file.write_text(text)
    return read(file)
