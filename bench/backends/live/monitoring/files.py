"""Prometheus's configuration files, adapted to a cluster's addresses and time scale."""

import json
import re
from collections.abc import Mapping
from pathlib import Path

from faults.links import Address

FILES = Path(__file__).parent / "konsul"
CONFIGURATION = "prometheus.yml"
TARGETS = "targets.json"

DURATION = re.compile(r"\b(\d+)(ms|s|m|h)\b")
UNITS_MS = {"h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
MAX_SPEEDUP = 60
"""At this speed-up, Prometheus scrapes four times per second."""


def divide_durations(text: str, times: int) -> str:
    """Divide every duration in `text`, such as 30s or 5m, by `times`."""

    def divide(match: re.Match[str]) -> str:
        milliseconds = round(int(match[1]) * UNITS_MS[match[2]] / times)
        unit = next(unit for unit, size in UNITS_MS.items() if milliseconds % size == 0)
        return f"{milliseconds // UNITS_MS[unit]}{unit}"

    return text if times == 1 else DURATION.sub(divide, text)


def write_configuration(folder: Path, speedup: int) -> None:
    """Copy Prometheus's configuration and alert rules to `folder`, with all durations divided by `speedup`."""
    folder.mkdir(parents=True, exist_ok=True)
    for file in filter(Path.is_file, FILES.iterdir()):
        (folder / file.name).write_text(divide_durations(file.read_text(), speedup))


def write_targets(folder: Path, targets: Mapping[str, Address]) -> None:
    """Write the nodes' addresses for `file_sd_configs`: atomically, because Prometheus reloads them on every change."""
    text = json.dumps([{"targets": [str(address)], "labels": {"instance": node}} for node, address in targets.items()])
    if text != (folder / TARGETS).read_text():
        draft = folder / f".{TARGETS}.new"
        draft.write_text(text)
        draft.replace(folder / TARGETS)
