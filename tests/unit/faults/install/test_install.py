"""Tests for installing toxiproxy-server, with a local release server and a fake `go`."""

from __future__ import annotations

import hashlib
import platform
import threading
from collections.abc import Callable, Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import filelock
import psutil
import pytest

from bench.backends.live.waiting import wait_until
from faults.errors import UserError
from faults.install.download import VERSION, cached_server, find_server, installed_server
from faults.install.go_build import InstallStep, UnavailableError

ASSET = f"toxiproxy-server-{platform.system().lower()}-"


def silent(_: InstallStep) -> None:
    pass


SERVER = "#!/bin/sh\necho toxiproxy-server version 2.13.0\n"
ONLY_INSTALL = '#!/bin/sh\n[ "$1" = install ] || exit 0\n'
UNUSABLE = {
    "too old": (
        "#!/bin/sh\necho flag provided but not defined: -version >&2\nexit 2\n",
        "flag provided but not defined",
    ),
    "another program": ("#!/bin/sh\necho hello\n", "hello"),
    "silent": ("#!/bin/sh\n", "prints nothing"),
    "of another architecture": ("\x7fELF", "Exec format error"),
}


def executable(path: Path, text: str = SERVER) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)
    return path


@pytest.fixture
def bin_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Set PATH to an empty folder and return it."""
    monkeypatch.delenv("TOXIPROXY_SERVER", raising=False)
    path = tmp_path / "path"
    path.mkdir()
    monkeypatch.setenv("PATH", str(path))
    return path


@pytest.fixture(autouse=True)
def offline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Use an empty cache and an unreachable release URL."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr("faults.install.download.RELEASE", "http://127.0.0.1:9/release")


@pytest.fixture
def release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Serve a folder as the release page, and yield it."""
    folder = tmp_path / "release"
    folder.mkdir()

    class Quiet(SimpleHTTPRequestHandler):
        def log_message(self, format: str, *args: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=str(folder)))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    monkeypatch.setattr("faults.install.download.RELEASE", f"http://127.0.0.1:{server.server_port}")
    yield folder
    server.shutdown()
    server.server_close()


def publish(folder: Path, content: bytes, checksum: str) -> None:
    """Publish the asset for both architectures."""
    names = [f"{ASSET}{machine}" for machine in ("amd64", "arm64")]
    for name in names:
        (folder / name).write_bytes(content)
    (folder / "checksums.txt").write_text("".join(f"{checksum}  {name}\n" for name in names))


def test_the_environment_comes_first(bin_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    executable(bin_dir / "toxiproxy-server")
    configured = executable(bin_dir / "mine")
    monkeypatch.setenv("TOXIPROXY_SERVER", str(configured))
    assert find_server(silent) == configured


def test_missing_server_in_environment_is_an_error(bin_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    executable(bin_dir / "toxiproxy-server")
    monkeypatch.setenv("TOXIPROXY_SERVER", str(bin_dir / "gone"))
    with pytest.raises(UserError, match=r"TOXIPROXY_SERVER cannot be used: .*No such file"):
        find_server(silent)


@pytest.mark.parametrize("kind", UNUSABLE)
def test_unusable_server_is_skipped_on_path_but_rejected_in_environment(
    kind: str, bin_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text, reason = UNUSABLE[kind]
    unusable, cached = executable(bin_dir / "toxiproxy-server", text), executable(cached_server())
    assert find_server(silent) == cached
    cached.unlink()
    with pytest.raises(UnavailableError, match=f"PATH: .*{reason}"):
        installed_server()
    monkeypatch.setenv("TOXIPROXY_SERVER", str(unusable))
    with pytest.raises(UserError, match=f"{reason}.*; correct it or unset it"):
        find_server(silent)


def test_path_comes_before_the_cache(bin_dir: Path) -> None:
    cached = executable(cached_server())
    assert find_server(silent) == cached
    on_path = executable(bin_dir / "toxiproxy-server")
    assert find_server(silent) == on_path


def test_go_build_leaves_only_the_binary(bin_dir: Path) -> None:
    executable(bin_dir / "go", '#!/bin/sh\n/bin/mkdir -p "$GOBIN" "$GOPATH" "$GOCACHE"\necho built > "$GOBIN/server"\n')
    steps: list[InstallStep] = []
    binary = find_server(steps.append)
    assert binary.read_text() == "built\n"
    assert {path.name for path in cached_server().parent.iterdir()} <= {binary.name, "toxiproxy-server.lock"}
    assert steps[-1].method == "go install"
    assert "is in the cache" in steps[-1].message


def test_go_gets_the_hash_of_this_version(bin_dir: Path) -> None:
    executable(bin_dir / "go", '#!/bin/sh\n/bin/mkdir -p "$GOBIN"\n/bin/cp go.sum "$GOBIN/server"\n')
    assert f"/toxiproxy/v2 v{VERSION} h1:" in find_server(silent).read_text()


def test_go_is_given_the_toolchain_that_the_build_needs(bin_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GOTOOLCHAIN", "local")
    executable(bin_dir / "go", '#!/bin/sh\n/bin/mkdir -p "$GOBIN"\necho "$GOTOOLCHAIN" > "$GOBIN/server"\n')
    assert find_server(silent).read_text() == "go1.27.3\n"


def test_go_output_is_transient_progress(bin_dir: Path) -> None:
    commands = "echo go: downloading example.com/a v1.0.0 >&2\necho example.com/a >&2\necho example.com/b >&2\n"
    executable(bin_dir / "go", f'{ONLY_INSTALL}/bin/mkdir -p "$GOBIN"\n{commands}echo built > "$GOBIN/server"\n')
    steps: list[InstallStep] = []
    find_server(steps.append)
    assert [step.message for step in steps if step.is_transient][-3:] == [
        "go: downloading example.com/a v1.0.0",
        "example.com/a",
        "example.com/b",
    ]


def test_the_release_comes_before_a_build(bin_dir: Path, release: Path) -> None:
    publish(release, b"released", hashlib.sha256(b"released").hexdigest())
    executable(bin_dir / "go", '#!/bin/sh\n/bin/mkdir -p "$GOBIN"\necho built > "$GOBIN/server"\n')
    assert find_server(silent).read_text() == "released"


def test_a_failed_download_is_not_shown_if_the_build_succeeds(bin_dir: Path) -> None:
    executable(bin_dir / "go", '#!/bin/sh\n/bin/mkdir -p "$GOBIN"\necho built > "$GOBIN/server"\n')
    steps: list[InstallStep] = []
    find_server(steps.append)
    assert [step.method for step in steps if not step.is_transient] == ["first use", "go install"]
    assert not any("cannot be reached" in step.message for step in steps)


def test_go_timeout_is_reported_as_timeout(bin_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("faults.install.go_build.TIMEOUT_S", 0.5)
    executable(bin_dir / "go", "#!/bin/sh\nexec /bin/sleep 1000\n")
    with pytest.raises(UserError, match=r"go was killed \(the time limit is "):
        find_server(silent)


def test_interrupted_build_leaves_no_files_or_processes(bin_dir: Path) -> None:
    pid = bin_dir / "pid"
    commands = f"/bin/sleep 600 &\necho $! > {pid}\necho example.com/a >&2\nwait\n"
    executable(bin_dir / "go", f"#!/bin/sh\n{commands}")

    def interrupt(step: InstallStep) -> None:
        if step.message == "example.com/a":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        find_server(interrupt)
    assert [path.name for path in cached_server().parent.iterdir()] == ["toxiproxy-server.lock"]
    wait_until(lambda: not psutil.pid_exists(int(pid.read_text())), "go's child has exited")


def test_waiting_for_install_lock_is_reported(bin_dir: Path) -> None:
    executable(bin_dir / "go", '#!/bin/sh\n/bin/mkdir -p "$GOBIN"\necho built > "$GOBIN/server"\n')
    cached_server().parent.mkdir()
    steps: list[InstallStep] = []
    other = filelock.FileLock(cached_server().parent / "toxiproxy-server.lock")
    other.acquire()

    def record(step: InstallStep) -> None:
        steps.append(step)
        other.release()

    find_server(record)
    assert steps[0].method == "another bench"


def test_download_with_correct_checksum_is_installed(bin_dir: Path, release: Path) -> None:
    publish(release, b"binary", hashlib.sha256(b"binary").hexdigest())
    binary = find_server(silent)
    assert binary.read_bytes() == b"binary"
    assert binary.stat().st_mode & 0o111


def test_download_with_wrong_checksum_is_discarded(bin_dir: Path, release: Path) -> None:
    publish(release, b"tampered", hashlib.sha256(b"binary").hexdigest())
    with pytest.raises(UserError, match="does not have the checksum"):
        find_server(silent)
    assert not cached_server().exists()


def test_error_lists_why_each_source_failed(bin_dir: Path) -> None:
    with pytest.raises(UserError) as raised:
        find_server(silent)
    for source in ("TOXIPROXY_SERVER: not set", "PATH: ", "cache: ", "release download: ", "go install: no go"):
        assert source in str(raised.value)
    assert "Install it" in str(raised.value)


def test_concurrent_installs_build_once(bin_dir: Path, tmp_path: Path) -> None:
    counter = tmp_path / "builds"
    script = f'{ONLY_INSTALL}/bin/mkdir -p "$GOBIN"\necho built >> {counter}\necho built > "$GOBIN/server"\n'
    executable(bin_dir / "go", script)
    binaries: list[Path] = []
    get: Callable[[], None] = lambda: binaries.append(find_server(silent))  # noqa: E731
    threads = [threading.Thread(target=get) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(set(binaries)) == 1
    assert counter.read_text() == "built\n"


def test_looking_for_the_server_installs_nothing(bin_dir: Path) -> None:
    with pytest.raises(UnavailableError, match=r"TOXIPROXY_SERVER: not set\nPATH: no .*\ncache: no "):
        installed_server()
    assert not cached_server().parent.exists()
