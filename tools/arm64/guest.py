"""Run a script against this checkout on an emulated arm64 Linux, as an ordinary user and without a network device.

Run `python -m tools.arm64.guest`. It needs Debian with Python 3.11, Go, git, cpio, e2fsprogs and qemu-system-arm, but
neither root nor KVM. The first call builds the machine. The exit status is the script's.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from faults.install.go_build import default_cache
from tools.arm64 import image

PROGRAMS = ("apt-get", "cpio", "debugfs", "git", "go", "mke2fs", "qemu-system-aarch64")
KERNELS = {"5.10": "bullseye", "6.1": "bookworm", "6.12": "trixie"}
"""The Debian release that has each version of Linux."""


def write_work_disk(script: Path, disk: Path) -> None:
    """Write an image with the script and the checkout. That includes uncommitted files, unless git ignores them."""
    work = disk.with_name("work")
    (work / "home").mkdir(parents=True)
    shutil.copy(script, work / "script")
    listing = image.run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=image.CHECKOUT)
    for name in listing.split("\0"):
        if (image.CHECKOUT / name).is_file():
            copy = work / "checkout" / name
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(image.CHECKOUT / name, copy)
    image.compile_python(work)
    image.write_disk(work, disk)


def boot(kernel: Path, root_disk: Path, work_disk: Path, timeout_s: float) -> int:
    """Run the guest until it powers off, and return the script's exit status. Exits if the script did not finish."""
    argv = ["qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a72", "-m", "3G", "-no-reboot"]
    argv += ["-nodefaults", "-nic", "none", "-display", "none", "-serial", "stdio", "-device", "virtio-rng-pci"]
    argv += ["-kernel", f"{kernel}/vmlinuz", "-initrd", f"{kernel}/initrd"]
    argv += ["-append", "console=ttyAMA0 quiet loglevel=2 panic=-1 mitigations=off norandmaps nokaslr"]
    argv += ["-drive", f"file={root_disk},format=raw,if=virtio,snapshot=on"]
    argv += ["-drive", f"file={work_disk},format=raw,if=virtio,cache=unsafe"]
    argv += ["-icount", "shift=0,sleep=off"]  # The guest's clock counts instructions, so a slow host trips no timeout.
    try:
        subprocess.run(argv, stdin=subprocess.DEVNULL, timeout=timeout_s, check=True)
    except subprocess.TimeoutExpired:
        sys.exit(f"the script did not finish: the guest ran for {timeout_s:g} s; raise --timeout")
    debugfs = ["debugfs", "-R", "cat /status", str(work_disk)]
    status = subprocess.run(debugfs, capture_output=True, text=True, check=True).stdout
    if not status:
        sys.exit("the script did not finish: the guest stopped early; see its console above")
    return int(status)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("script", type=Path, nargs="?", default=image.HERE / "checks.sh", help="default: checks.sh")
    parser.add_argument("--kernel", choices=KERNELS, default="6.1", help="the version of Linux (default: 6.1)")
    parser.add_argument("--timeout", type=float, default=3600, help="the host's seconds until the guest is killed")
    parser.add_argument("--rebuild", action="store_true", help="build the machine again, as after new requirements")
    options = parser.parse_args()

    os.environ["PATH"] += f"{os.pathsep}/usr/sbin"
    if missing := [program for program in PROGRAMS if not shutil.which(program)]:
        parser.error(f"not on PATH: {', '.join(missing)}; --help names the packages")
    if not sys.version.startswith(f"{image.PYTHON}."):
        parser.error(f"the guest reads only the bytecode of Python {image.PYTHON}; run this with that version")
    if not options.script.is_file():
        parser.error(f"there is no script {options.script}")

    folder = default_cache() / "arm64"
    if options.rebuild and folder.exists():
        shutil.rmtree(folder)
    folder.mkdir(parents=True, exist_ok=True)
    root_disk = folder / "root.img"
    if not root_disk.exists():
        print(f"building {root_disk}, which takes a few minutes", flush=True)
        image.build_root(root_disk)
    kernel = folder / f"linux-{options.kernel}"
    if not kernel.exists():
        print(f"building {kernel}", flush=True)
        image.build_kernel(kernel, KERNELS[options.kernel])
    with tempfile.TemporaryDirectory(dir=folder) as name:
        print(f"booting to run {options.script}", flush=True)
        write_work_disk(options.script, Path(name, "work.img"))
        sys.exit(boot(kernel, root_disk, Path(name, "work.img"), options.timeout))


if __name__ == "__main__":
    main()
