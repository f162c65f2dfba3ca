"""Discovery and installation of toxiproxy-server.

The sources, in order: TOXIPROXY_SERVER, PATH, the cache, the release download, and `go install`. docs/SECURITY.md says
how each is verified.
"""

import hashlib
import os
import platform
import re
import shutil
import tempfile
from functools import partial
from pathlib import Path

from faults.errors import UserError
from faults.install import go_build
from faults.install.go_build import Recipe, ReportProgress, ReportStep, UnavailableError
from faults.unpatched import new_session

VERSION = "2.13.0"
MODULE = "github.com/Shopify/toxiproxy/v2"
GO_SUM = f"""\
{MODULE} v2.13.0 h1:+SASZmq0GBNEc38gHzWvWkntJCk7olgfZr1sP6O/Bhk=
{MODULE} v2.13.0/go.mod h1:MeXHdiGjtrmZqR8N1kR9++itfDm2FnzhdfQHOyKFfm8=
"""
"""The hashes of the sources, from `go mod download -json MODULE@VERSION`."""
RECIPE = Recipe(
    [
        ["mod", "download", f"{MODULE}@v{VERSION}"],
        # Inside the verified module, its own go.sum applies to every dependency.
        ["install", "-C", f"../path/mod/github.com/!shopify/toxiproxy/v2@v{VERSION}", "-v", "./cmd/server"],
    ],
    binary="server",
    files={"go.mod": "module verified\n", "go.sum": GO_SUM},
)
RELEASE = f"https://github.com/Shopify/toxiproxy/releases/download/v{VERSION}"
VARIABLE = "TOXIPROXY_SERVER"
NAME = "toxiproxy-server"
DOWNLOAD_TIMEOUT_S = 30
MIN_VERSION = "2.13"
"""Earlier releases can hang when a toxic is removed (toxiproxy#760)."""
VERSION_TIMEOUT_S = 10.0
GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def cached_server() -> Path:
    return go_build.default_cache() / f"{NAME}-{VERSION}"


def find_server(progress: ReportStep) -> Path:
    """Return the path of toxiproxy-server, which is downloaded or built into the cache if it is not installed.

    Raises UserError if both fail, or if TOXIPROXY_SERVER is invalid.
    """
    target = cached_server()
    try:
        return installed_server()
    except UnavailableError as error:
        tried = str(error).splitlines()
    installers = {
        "release download": partial(_download, target),
        "go install": partial(go_build.build_with_go, RECIPE, target, toolchain=go_build.GO_TOOLCHAIN),
    }
    lock = target.with_name(f"{NAME}.lock")
    for name, failure in go_build.try_installers(f"{NAME} {VERSION}", target, lock, installers, progress):
        tried.append(f"{name}: {failure}")
    if target.exists():
        return target
    attempts = "".join(f"  tried {line}\n" for line in tried)
    raise UserError(
        f"there is no toxiproxy-server, and none could be fetched.\n{attempts}"
        f"Install it from {RELEASE} so that it is on PATH, or set {VARIABLE} to it."
    )


def installed_server() -> Path:
    """Return the path of an installed toxiproxy-server, without downloading anything.

    Raises UnavailableError with a line for each place searched, or UserError if TOXIPROXY_SERVER is invalid.
    """
    cached = cached_server()
    configured = os.environ.get(VARIABLE)
    problem = f"no {NAME}"
    if candidate := configured or shutil.which(NAME):
        try:
            return _verify(Path(candidate).absolute())
        except UnavailableError as error:
            problem = str(error)
    if configured:
        raise UserError(f"{VARIABLE} cannot be used: {problem}; correct it or unset it")
    if not cached.exists():
        raise UnavailableError(f"{VARIABLE}: not set\nPATH: {problem}\ncache: no {cached}")
    return cached


def _verify(path: Path) -> Path:
    try:
        output = go_build.run([str(path), "-version"], os.environ, path.parent, timeout_s=VERSION_TIMEOUT_S)
    except UnavailableError as error:
        output = str(error)
    # A build by `go install` has the version "git".
    version = re.match(rf"{NAME} version v?([\d.]*)", output)
    if version is None or version_numbers(version[1] or MIN_VERSION) < version_numbers(MIN_VERSION):
        reason = output.partition("\n")[0] or "it prints nothing"
        raise UnavailableError(f"{path} is not {NAME} {MIN_VERSION} or later ({reason})")
    return path


def version_numbers(version: str) -> tuple[int, ...]:
    """Return a version as integers, without its suffix: (3, 5, 0) for "3.5.0-rc1"."""
    return tuple(map(int, re.findall(r"\d+", re.split("[a-zA-Z-]", version)[0])))


def _download(target: Path, report: ReportProgress) -> None:
    machine = platform.machine().lower()
    asset = f"{NAME}-{platform.system().lower()}-{GO_ARCHITECTURES.get(machine, machine)}"
    try:
        checksums = _get(f"{RELEASE}/checksums.txt").decode()
        checksum = _checksum_of(asset, checksums)
        report(f"downloading {asset}")
        content = _get(f"{RELEASE}/{asset}")
    except OSError as error:
        raise UnavailableError(f"{RELEASE} cannot be reached ({type(error).__name__})") from error
    if hashlib.sha256(content).hexdigest() != checksum:
        raise UnavailableError(f"{asset} does not have the checksum listed in the release; discarding it")
    with tempfile.TemporaryDirectory(dir=target.parent) as folder:
        draft = Path(folder) / NAME
        draft.write_bytes(content)
        go_build.install_binary(draft, target)


def _checksum_of(asset: str, checksums: str) -> str:
    for line in checksums.splitlines():
        words = line.split()
        if words[1:] == [asset]:
            return words[0]
    raise UnavailableError(f"the release has no {asset}")


def _get(url: str) -> bytes:
    with new_session(use_proxies=True) as session:
        response = session.get(url, timeout=DOWNLOAD_TIMEOUT_S)
        response.raise_for_status()
        return response.content
