"""Measure the fixed cost of a pytest test: the seconds of an empty test, by part.

Several CHECKOUTS of this repository alternate, so that all see the same load on the machine. The default is this one.
"""

import os
import re
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

import click

REPOSITORY = Path(__file__).resolve().parents[1]
SYSTEMS = (str(REPOSITORY / "docs/tutorials/quorumdb/quorumdb.toml"), "konsul", "etcd")
TESTS = 5
TEST = f"""
import pytest

@pytest.mark.parametrize("number", range({TESTS}))
def test_empty(cluster, number):
    pass
"""
SPLIT = re.compile(
    r"(?P<total>\S+)s in all tests: start (?P<start>\S+)s, .* checks (?P<recovery>\S+)s, teardown (?P<teardown>\S+)s"
)


def measure(checkout: Path, system: str) -> dict[str, float]:
    """Run the empty tests with the checkout's bench, and return the mean seconds of each part."""
    options = ["-p", "raft_bench.pytest_plugin", "--durations=0", "--cluster-system", system]
    environment = {**os.environ, "PYTHONPATH": str(checkout)}
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "test_empty.py").write_text(TEST)
        command = [sys.executable, "-m", "pytest", *options]
        result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    split = SPLIT.search(result.stdout)
    if split is None or f"{TESTS} passed" not in result.stdout:
        raise click.ClickException(f"the tests did not pass:\n{result.stdout}{result.stderr}")
    return {part: float(seconds) / TESTS for part, seconds in split.groupdict().items()}


@click.command(help=__doc__)
@click.argument("checkouts", nargs=-1, type=click.Path(exists=True, resolve_path=True, path_type=Path))
@click.option("--system", "systems", multiple=True, default=SYSTEMS, help="A system's name or absolute path.")
@click.option("--turns", type=click.IntRange(1), default=3, show_default=True, help="Sessions of each checkout.")
def main(checkouts: tuple[Path, ...], systems: tuple[str, ...], turns: int) -> None:
    for system in systems:
        splits = defaultdict(list)
        for _ in range(turns):
            for checkout in checkouts or [REPOSITORY]:
                splits[checkout].append(measure(checkout, system))
        for checkout, own in splits.items():
            parts = (f"{part} {statistics.median(split[part] for split in own):.2f} s" for part in SPLIT.groupindex)
            click.echo(f"{Path(system).stem} at {checkout}: {', '.join(parts)}")


if __name__ == "__main__":
    main()
