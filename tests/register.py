"""Descriptions of the toy register."""

import shutil
from pathlib import Path

from tests.live.clusters import TOYS

TERMS = 'status = { path = "/status", leader = "leader", term = "term" }\n'
DIGESTS = TERMS.replace(" }", ', applied_index = "applied" }') + 'client = "client.py"\n'
CLIENT = """
import json, urllib.request
def connect(host, port, timeout_s): return f"http://{host}:{port}/status"
def digest(db, index): return json.load(urllib.request.urlopen(db, timeout=5))["digest"]
"""
IMPATIENT = "patience = 0.15\n"
"""With the profile `tight`, an outage takes 0.75 s, and an ending stalls after 1.5 s."""


def describe(folder: Path, mode: str = "", keys: str = TERMS) -> str:
    """Describe the register with one of its `MODES` on all nodes, and return the system's name."""
    shutil.copy(TOYS / "register.py", folder)
    (folder / "client.py").write_text(CLIENT)
    base = (TOYS / "register.toml").read_text().replace("{python}", "{python} -S")
    (system := folder / "system.toml").write_text(f'env = {{ NODE = "{{node}}", MODE = "{mode}" }}\n{keys}\n{base}')
    return str(system)
