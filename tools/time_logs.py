"""Measure what a node with a large log costs: in a failed test, in `show`, and on disk.

Several CHECKOUTS of this repository are measured one after another. The default is this one.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import click

REPOSITORY = Path(__file__).resolve().parents[1]
STORE = REPOSITORY / "docs/tutorials/quorumdb"
NOISY_NODE = """
import os, pathlib, runpy, sys, threading, time

def flood(folder, size):
    while not (folder / "begin").exists():
        time.sleep(0.05)
    index = 0
    while size > 0:
        line = "2027-01-05T12:00:00.%06dZ INFO replica: appended entry %d of term 3 for 127.0.0.1:7001, 96 bytes\\n"
        size -= sys.stdout.write("".join(line % (number, index + number) for number in range(1000)))
        index += 1000
    print("ERROR cannot keep up", flush=True)

if pathlib.Path(sys.argv[2]).parent.name == "n1":
    threading.Thread(target=flood, args=(pathlib.Path.cwd(), int(os.environ["LOG_BYTES"]))).start()
runpy.run_path("store.py", run_name="__main__")
"""
TEST = """
import pathlib, time

def test_flood(cluster):
    pathlib.Path("begin").touch()
    with next(pathlib.Path("runs").glob("*/*/cluster.log")).open("rb") as log:
        while log.seek(max(0, log.seek(0, 2) - 100)) == 0 or b"keep up" not in log.read():
            time.sleep(0.05)
    assert False
"""


def measure(checkout: Path, folder: Path, *arguments: str) -> str:
    """Run Python with the checkout's bench, and describe its time and peak memory."""
    environment = {**os.environ, "PYTHONPATH": str(checkout), "BENCH_RUNS": str(folder / "runs")}
    began_s = time.monotonic()
    with (folder / "output").open("w") as output:
        process = subprocess.Popen([sys.executable, *arguments], cwd=folder, env=environment, stdout=output)
        _, _, usage = os.wait4(process.pid, 0)
    if "cannot keep up" not in (printed := (folder / "output").read_text()):
        raise click.ClickException(f"the node's last line was not shown:\n{printed}")
    cpu_s = usage.ru_utime + usage.ru_stime
    return f"{cpu_s:.1f} s of CPU in {time.monotonic() - began_s:.1f} s, {usage.ru_maxrss / 1000:.0f} MB"


@click.command(help=__doc__)
@click.argument("checkouts", nargs=-1, type=click.Path(exists=True, resolve_path=True, path_type=Path))
@click.option("--megabytes", type=click.IntRange(1), default=200, show_default=True, help="The size of the log.")
def main(checkouts: tuple[Path, ...], megabytes: int) -> None:
    for checkout in checkouts or [REPOSITORY]:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            shutil.copy(STORE / "quorumdb.py", folder / "store.py")
            config = (STORE / "quorumdb.toml").read_text()
            (folder / "noisy.toml").write_text(f'env = {{ LOG_BYTES = "{megabytes * 10**6}" }}\n{config}')
            (folder / "quorumdb.py").write_text(NOISY_NODE)
            (folder / "test_flood.py").write_text(TEST)
            click.echo(checkout)
            pytest = ("-m", "pytest", "-p", "raft_bench.pytest_plugin", "--cluster-system", "noisy.toml")
            click.echo(f"  test: {measure(checkout, folder, *pytest)}")
            click.echo(f"  show: {measure(checkout, folder, '-m', 'bench', 'show', 'last')}")
            size = sum(file.stat().st_size for file in (folder / "runs").rglob("*") if file.is_file())
            click.echo(f"  disk: {size / 1e6:.0f} MB")


if __name__ == "__main__":
    main()
