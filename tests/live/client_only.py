"""A system whose nodes only listen, and whose client file keeps all the data."""

from pathlib import Path

CONFIG = 'command = "{python} -S -m http.server --bind 127.0.0.1 {client.port}"\nclient = "client.py"'


def describe(folder: Path, client: str, keys: str = "") -> str:
    (folder / "system.toml").write_text(f"{CONFIG}\n{keys}")
    (folder / "client.py").write_text(client)
    return str(folder)
