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


def faster(text: str, times: int) -> str:
    """Divide every duration in `text`, such as 30s or 5m, by `times`."""

    def divide(match: re.Match[str]) -> str:
        milliseconds = round(int(match[1]) * UNITS_MS[match[2]] / times)
        unit = next(unit for unit, size in UNITS_MS.items() if milliseconds % size == 0)
        return f"{milliseconds // UNITS_MS[unit]}{unit}"

    return text if times == 1 else DURATION.sub(divide, text)


def contents(folder: Path, *, targets: Mapping[str, Address] | None = None, speedup: int = 1) -> dict[Path, str]:
    """Return the configuration files to write to `folder`, as text by path.

    `targets` maps nodes to addresses, and defaults to those of manually started nodes.
    """
    texts = {folder / file.name: faster(file.read_text(), speedup) for file in FILES.iterdir() if file.is_file()}
    if targets is not None:
        texts[folder / TARGETS] = targets_text(targets)
    return texts


def targets_text(targets: Mapping[str, Address]) -> str:
    """Format the scrape targets for Prometheus's `file_sd_configs`."""
    groups = [{"targets": [str(address)], "labels": {"instance": node}} for node, address in targets.items()]
    lines = ",\n  ".join(map(json.dumps, groups))
    return f"[\n  {lines}\n]\n" if groups else "[]\n"


def write(files: Mapping[Path, str]) -> None:
    """Write each file atomically, because Prometheus reloads the targets on every change."""
    for file, text in files.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        draft = file.with_name(f".{file.name}.new")
        draft.write_text(text)
        draft.replace(file)
