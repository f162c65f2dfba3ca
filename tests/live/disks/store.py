"""Runs of `toys/store.py`."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from bench.cluster.cluster import Cluster
from bench.runs.result import Run
from tests.live.clusters import TOYS
from tests.runs import run_test


def describe_store(folder: Path, arguments: str = "{data}", keys: str = "") -> str:
    """Write the store's system config with these further `keys`, and return its path."""
    system = folder / "store.toml"
    system.write_text(f"""
        command = "{{python}} -S '{TOYS / "store.py"}' {{client.port}} {arguments} --peers {{peers...}}"
        ports = {{ client = "clients and peers" }}
        served_by = "own-copy"
        put = {{ path = "/{{key}}", body = "{{value}}" }}
        get = {{ path = "/{{key}}" }}
        {keys}""")
    return str(system)


def run_store(
    folder: Path, scenario: Callable[[Cluster], None], arguments: str, keys: str = "", nodes: int = 1, **options: Any
) -> Run:
    """Run a test on the store. `options` are those of `run_test`."""
    return run_test(scenario, folder / "runs", system=describe_store(folder, arguments, keys), nodes=nodes, **options)


def write(cluster: Cluster, *keys: str) -> None:
    for key in keys:
        cluster.client("n1").put(key, "value")


def graceful_stop(cluster: Cluster) -> None:
    write(cluster, "a")
    cluster.shutdown("n1")
