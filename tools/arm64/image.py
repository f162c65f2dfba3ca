"""The guest's root disk and kernel, from the host's Debian mirror.

Packages are only unpacked and Toxiproxy is cross-compiled, so nothing is emulated before the boot.
"""

import json
import lzma
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from faults.install.download import GO_SUM, MODULE, NAME, VERSION
from faults.install.go_build import GO_TOOLCHAIN

HERE = Path(__file__).parent
CHECKOUT = HERE.parents[1]
ROOT_RELEASE = "bookworm"
PYTHON = "3.11"
"""The Python of that release."""
PACKAGES = (
    *("base-files", "bash", "busybox-static", "coreutils", "dash", "grep", "mount", "procps", "sed", "util-linux"),
    *("etcd-server", "libstdc++6", "python3"),
)
KERNEL_PACKAGE = "linux-image-cloud-arm64"
KERNEL_MODULES = ("virtio_pci", "virtio_blk", "crc32c_generic", "ext4", "tcp_diag", "udp_diag", "unix_diag")
WHEEL_PLATFORMS = ("manylinux2014_aarch64", "manylinux_2_28_aarch64", "manylinux_2_34_aarch64")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


def run(*argv: str | Path, cwd: Path | None = None, env: Mapping[str, str] | None = None) -> str:
    """Run a program, and return its output. Raises CalledProcessError."""
    return subprocess.run(argv, cwd=cwd, env=env, check=True, text=True, stdout=subprocess.PIPE).stdout


def build_root(disk: Path) -> None:
    """Write an ext4 image with Debian, etcd, Toxiproxy and the packages of requirements.txt."""
    with tempfile.TemporaryDirectory(dir=disk.parent) as name:
        root = Path(name, "root")
        apt = Apt(Path(name, "apt"), ROOT_RELEASE)
        apt.unpack(root, "install", "--download-only", "--no-install-recommends", *PACKAGES)
        for folder in ("dev", "proc", "sys", "tmp", "usr/local/bin", "work"):
            (root / folder).mkdir(parents=True, exist_ok=True)
        install_requirements(root / f"usr/local/lib/python{PYTHON}/dist-packages")
        build_toxiproxy(root / "usr/local/bin" / NAME)
        (root / "usr/local/bin/python").symlink_to("/usr/bin/python3")
        (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/bash\nuser:x:1000:1000::/work/home:/bin/bash\n")
        (root / "etc/group").write_text("root:x:0:\nuser:x:1000:\n")
        (root / "etc/hosts").write_text("127.0.0.1 localhost guest\n::1 localhost\n")
        shutil.copy(HERE / "init.sh", root)
        compile_python(root / "usr")
        write_disk(root, Path(name, "disk"))
        Path(name, "disk").rename(disk)


def build_kernel(folder: Path, release: str) -> None:
    """Create `folder` with `vmlinuz`, the kernel of a Debian release, and its initial RAM disk `initrd`."""
    with tempfile.TemporaryDirectory(dir=folder.parent) as name:
        unpacked = Path(name, "unpacked")
        apt = Apt(Path(name, "apt"), release)
        # With its dependencies, the kernel would bring Debian's own tools for RAM disks.
        apt.unpack(unpacked, "download", apt.first_dependency(KERNEL_PACKAGE), "busybox-static")

        ram_disk = Path(name, "ram_disk")
        for mount_point in ("dev", "root"):
            (ram_disk / mount_point).mkdir(parents=True)
        shutil.copy(next(unpacked.glob("**/bin/busybox")), ram_disk)
        shutil.copy(HERE / "mount_root.sh", ram_disk / "init")
        for number, code in enumerate(modules_in_order(unpacked)):
            (ram_disk / f"{number:02}.ko").write_bytes(code)

        built = Path(name, "built")
        built.mkdir()
        shutil.copy(next(unpacked.glob("boot/vmlinuz*")), built / "vmlinuz")
        listing = "\n".join(path.name for path in ram_disk.iterdir())
        cpio = ["cpio", "--quiet", "--create", "--format=newc", f"--file={built}/initrd"]
        subprocess.run(cpio, input=listing, text=True, cwd=ram_disk, check=True)
        built.rename(folder)


class Apt:
    """The host's apt for the arm64 packages of one release. It keeps its state in `folder`, and needs no root."""

    def __init__(self, folder: Path, release: str) -> None:
        mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
        if not mirrors:
            sys.exit("cannot build the guest: apt has no lists from Debian; run apt-get update on a Debian host")
        self._archives = folder / "archives"
        self._archives.mkdir(parents=True)
        (folder / "status").touch()
        (folder / "sources.list").write_text(f"deb [signed-by={KEYRING}] {mirrors[0]} {release} main\n")
        settings = {
            "APT::Architecture": "arm64",
            "APT::Architectures": "arm64",
            "APT::Sandbox::User": "root",  # The user _apt cannot enter a temporary folder.
            "Dir::Cache": folder,
            "Dir::Cache::archives": self._archives,
            "Dir::Etc::sourcelist": folder / "sources.list",
            "Dir::Etc::sourceparts": "-",
            "Dir::State": folder,
            "Dir::State::status": folder / "status",
        }
        self._options = [f"--option={key}={value}" for key, value in settings.items()]
        run("apt-get", "-qq", *self._options, "update")

    def first_dependency(self, package: str) -> str:
        dependencies: list[str] = re.findall(r"Depends: (\S+)", run("apt-cache", *self._options, "depends", package))
        return dependencies[0]

    def unpack(self, target: Path, *command: str) -> None:
        """Run a command of apt-get that downloads packages, and unpack them into `target`."""
        run("apt-get", "-qq", *self._options, *command, cwd=self._archives)
        for package in self._archives.glob("*.deb"):
            run("dpkg-deb", "--extract", package, target)


def modules_in_order(kernel: Path) -> list[bytes]:
    """Return the code of `KERNEL_MODULES`, each after the modules that it needs. Built-in ones are left out."""
    files = {file.name.partition(".")[0].replace("-", "_"): file for file in kernel.rglob("*.ko*")}
    modules: dict[str, bytes] = {}

    def add(name: str) -> None:
        if name in modules or name not in files:
            return
        code = files[name].read_bytes()
        if files[name].suffix == ".xz":
            code = lzma.decompress(code)
        [dependencies] = re.findall(rb"\0depends=([^\0]*)", code)
        for dependency in dependencies.decode().replace("-", "_").split(","):
            add(dependency)
        modules[name] = code

    for name in KERNEL_MODULES:
        add(name)
    return list(modules.values())


def install_requirements(target: Path) -> None:
    """Install the arm64 wheels of requirements.txt. Those without a wheel are pure Python, so build them here."""
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    pins = ["--no-deps", "--requirement", str(CHECKOUT / "requirements.txt")]
    platforms = [f"--platform={platform}" for platform in WHEEL_PLATFORMS]
    with tempfile.TemporaryDirectory() as wheels:
        run(*pip, "wheel", "--wheel-dir", wheels, *pins)
        run(*pip, "install", "--no-compile", "--find-links", wheels, "--target", target, *platforms, *pins)


def build_toxiproxy(target: Path) -> None:
    """Cross-compile the release that the bench pins. The bench's own recipe uses `go install`, which cannot do that."""
    env = {**os.environ, "GOTOOLCHAIN": GO_TOOLCHAIN, "GOARCH": "arm64", "CGO_ENABLED": "0"}
    with tempfile.TemporaryDirectory() as name:
        Path(name, "go.mod").write_text("module verified\n")
        Path(name, "go.sum").write_text(GO_SUM)
        module = json.loads(run("go", "mod", "download", "-json", f"{MODULE}@v{VERSION}", cwd=Path(name), env=env))
    run("go", "build", "-buildvcs=false", "-o", target, "./cmd/server", cwd=Path(module["Dir"]), env=env)


def compile_python(folder: Path) -> None:
    """Write the bytecode of a folder, which is the same on every processor. The guest would need minutes for it."""
    argv = [sys.executable, "-m", "compileall", "-qq", "--invalidation-mode=unchecked-hash", str(folder)]
    subprocess.run(argv, check=False)  # A file that does not compile fails when the guest imports it.


def write_disk(contents: Path, disk: Path) -> None:
    run("mke2fs", "-q", "-t", "ext4", "-d", contents, disk, "3G")
