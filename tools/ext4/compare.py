"""Compare the ext4 model with a real kernel: run generated sequences of file syscalls on both, and cut the power.

Run `python -m tools.ext4.compare VMLINUZ`. It needs gcc, cpio, mkfs.ext4 and qemu-system-x86_64, but neither
root nor KVM. The kernel must have ext4 and NVMe built in, as that of Debian's linux-image-cloud-amd64 has.
"""

import argparse
import random
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.unit.faults.disk.ext4 import SETUP, TABLE, model_states

BY_HAND = (
    "rename b a",
    "rename b a; write l 0 1 x; fdatasync l",
    "rename b a; write l 0 1 x; fsync l",
    "rename b a; write l 5 1 x; fdatasync l",
    "rename b a; write a 0 1 x; fdatasync a",
    "create c; write c 0 1 x; fsync c",
    "create c; write c 0 1 x; fsync c; rename c a",
    "remove a; write l 0 1 x; fdatasync l",
    "rename b a; fsync l",
    "rename b a; fsync b",
    "rename b a; fdatasync b",
    "rename b a; fsync d",
    "rename b a; fdatasync .",
    "rename b a; write w 1 1 x; fdatasync w",
    "rename b a; write w 4 1 x; fdatasync w",
    "rename b a; write z 4 1 x; fdatasync z",
    "rename b a; write z 0 8 x; msync z 4 4",
    "write l 0 1 x; mkdir e; fsync .; rename b a; fsync l",
    "create c; write c 0 1 x; rename c a; fsync .",
    "create c; write c 0 1 x; rename c e; fsync .",
    "create a; write a 0 1 x; write l 5 1 y; fsync l",
    "create a; write a 0 1 x; close a; write l 5 1 y; fsync l",
    "write l 5 1 x; mkdir e; fsync .",
)
"""One sequence for each rule of the model."""
SIZES = {"a": 8, "b": 4, "l": 5, "w": 16, "z": 8}
"""The size in KiB of each file that `SETUP` creates."""
DISK_BYTES = 16 * 1024 * 1024


def generate(rng: random.Random) -> str:
    """Return three to six steps on a few of the files, so that the steps interact."""
    files = rng.sample(sorted(SIZES), 3)
    steps = [generate_step(rng, files, fill) for fill in range(1, rng.randint(4, 7))]
    return "; ".join(steps)


def generate_step(rng: random.Random, files: Sequence[str], fill: int) -> str:
    """Return a few related calls on one or two of the files. Their writes consist of the digit `fill`."""
    file, other = rng.sample(files, 2)
    length = rng.choice((1, 4))
    sync = rng.choice(("", f"; fsync {file}", f"; fdatasync {file}", f"; fdatasync {file}"))
    offset = rng.choice((0, 1, 4))
    sync_of_copy = rng.choice(("", "; fsync c"))
    sync_or_close = rng.choice((sync, f"; close {file}"))
    new_name = rng.choice((other, other, "e", "d/e"))
    name_change = rng.choice((f"link {file} f", "mkdir g", "rename d h"))
    new_size = rng.choice((0, 4, 20))
    size_change = rng.choice((f"truncate {file} {new_size}", f"allocate {file} 24"))
    lone_sync = rng.choice((f"fsync {file}", f"fdatasync {file}", f"msync {file} 0 4", "fsync .", "fsync d"))
    weights = {
        f"write {file} {offset} {length} {fill}{sync}": 6,
        f"write {file} {SIZES[file]} {length} {fill}{sync}": 2,
        f"create c; write c 0 {length} {fill}{sync_of_copy}; rename c {file}": 2,
        f"create {file}; write {file} 0 {length} {fill}{sync_or_close}": 1,
        f"rename {file} {new_name}": 4,
        f"remove {file}": 2,
        name_change: 2,
        size_change: 2,
        lone_sync: 3,
    }
    [step] = rng.choices(list(weights), list(weights.values()))
    return step


def kernel_states(kernel: Path, sequences: Sequence[str], folder: Path) -> Iterator[str]:
    """Boot the kernel, and yield the files that are left after each sequence."""
    (folder / "sequences").write_text("".join(f"{SETUP}; {calls}\n" for calls in sequences))
    subprocess.run(["gcc", "-static", "-o", folder / "init", Path(__file__).with_name("init.c")], check=True)
    subprocess.run(["cpio", "--quiet", "-oHnewc", "-Oinitrd"], input=b"init\nsequences\n", cwd=folder, check=True)
    command = ["qemu-system-x86_64", "-m", "512", "-nographic", "-no-reboot", "-nic", "none", "-initrd", "initrd"]
    command += ["-kernel", str(kernel.absolute()), "-append", "console=ttyS0 quiet panic=-1"]
    command += ["-device", "nvme,serial=x"]
    for number in (1, 2, 3):
        disk = folder / f"disk{number}"
        disk.write_bytes(bytes(DISK_BYTES))
        subprocess.run(["mkfs.ext4", "-q", "-T", "default", "-E", "lazy_itable_init=0", disk], check=True)
        command += ["-drive", f"file={disk},if=none,id=d{number},format=raw,cache=unsafe"]
        command += ["-device", f"nvme-ns,drive=d{number},nsid={number}"]
    with subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as machine:
        assert machine.stdout is not None
        for line in machine.stdout:
            if "FILES" in line:
                yield " ".join(sorted(line.partition("FILES")[2].split()))
            elif line.strip():
                print(f"console: {line.strip()!r}", file=sys.stderr)


def compare(calls: str, kernel_state: str, folder: Path) -> str:
    """Print and return whether the model's greatest loss equals the kernel's state, or the model can produce it."""
    states = model_states(calls, folder)
    worst = next(states)
    if kernel_state == worst:
        result = "equal"
    elif kernel_state in states:
        result = "possible"
    else:
        result = "IMPOSSIBLE"
    print(f"{result:10} {calls}", flush=True)
    if kernel_state != worst:
        print(f"    kernel {kernel_state}\n    model  {worst}", flush=True)
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kernel", type=Path)
    parser.add_argument("--count", type=int, default=200, help="the number of generated sequences")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--save", action="store_true", help=f"replace {TABLE.name}, the table of the unit test")
    options = parser.parse_args()
    rng = random.Random(options.seed)
    results = Counter[str]()
    rows = []
    sequences = [*BY_HAND, *(generate(rng) for _ in range(options.count))]
    with tempfile.TemporaryDirectory() as folder:
        for calls, state in zip(sequences, kernel_states(options.kernel, sequences, Path(folder)), strict=True):
            result = compare(calls, state, Path(folder))
            results[result] += 1
            rows.append(f"{calls} -> {state}\n")
    if options.save:
        TABLE.write_text("".join(rows))
    print(f"the kernel's state, compared with the model's greatest loss: {dict(results)}")
    if "IMPOSSIBLE" in results:
        sys.exit(1)


if __name__ == "__main__":
    main()
