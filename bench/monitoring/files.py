"""The files for a Prometheus and a Grafana, written with times and addresses that fit."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import Path

from faults.links import Address

FILES = Path(__file__).parent / "konsul"
CONFIGURATION = "prometheus.yml"
TARGETS = "targets.json"
DASHBOARDS = "grafana/dashboards"

USUAL_DASHBOARDS = "/etc/grafana/dashboards"
USUAL_URL = "http://127.0.0.1:9090"
"""What stands in the files in the place of where the dashboards are, and of where Prometheus is."""

DURATION = re.compile(r"\b(\d+)(ms|s|m|h)\b")
UNITS_MS = {"h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
FASTEST = 60
"""With more, nodes would be asked more than four times a second."""


def faster(text: str, times: int) -> str:
    """The text with every time in it, such as 30s or 5m, divided by `times`."""

    def divided(found: re.Match[str]) -> str:
        milliseconds = round(int(found[1]) * UNITS_MS[found[2]] / times)
        unit = next(unit for unit, size in UNITS_MS.items() if milliseconds % size == 0)
        return f"{milliseconds // UNITS_MS[unit]}{unit}"

    return text if times == 1 else DURATION.sub(divided, text)


def contents(
    folder: Path, *, targets: Mapping[str, Address] | None = None, times_faster: int = 1, url: str = USUAL_URL
) -> dict[Path, str]:
    """What belongs in each file of `folder`. `targets` are the nodes by name; without them those stand there that are
    started by hand. Grafana is to find Prometheus at `url`."""
    # Grafana puts the environment's variables in the place of names behind a $.
    dashboards = json.dumps(str(folder.absolute() / DASHBOARDS)).replace("$", "$$")
    places = {json.dumps(USUAL_DASHBOARDS): dashboards, json.dumps(USUAL_URL): json.dumps(url)}
    found = {}
    for file in sorted(file for file in FILES.rglob("*") if file.is_file()):
        text = faster(file.read_text(), times_faster)
        for usual, place in places.items():
            text = text.replace(usual, place)
        found[folder / file.relative_to(FILES)] = text
    if targets is not None:
        found[folder / TARGETS] = targets_text(targets)
    return found


def targets_text(targets: Mapping[str, Address]) -> str:
    """Where Prometheus asks each node, in the format of its `file_sd_configs`."""
    groups = [{"targets": [str(address)], "labels": {"instance": node}} for node, address in targets.items()]
    lines = ",\n  ".join(map(json.dumps, groups))
    return f"[\n  {lines}\n]\n" if groups else "[]\n"


def write(files: Mapping[Path, str]) -> None:
    """Each whole at once: Prometheus reads the targets whenever they change."""
    for file, text in files.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        draft = file.with_name(f".{file.name}.new")
        draft.write_text(text)
        draft.replace(file)
