"""Stored runs. Only this module knows the layout of a run's folder:

    runs/<test or case>/<UTC time>[-seed-N][-k]/
        manifest.json        what was run, on which machine, and the verdict (`bench.runs.manifest`)
        case.json            the case, if the run has one
        smallest.json        the smallest case with the same violation, from `explore` or `shrink`
        history.jsonl        the clients' operations
        timeline.jsonl       the bench's actions
        nodes/<node>/        trace.jsonl, the node's data, and the dumps of its stacks
        verdict.json         the results
        pytest.json          for a failed test, its build and what its replays have found (`bench.replays.failed_test`)
        secrets.json         the secrets that the files above have by mistake, if any (`bench.runs.private_files`)
        report.html          all of the above as a page
        cluster.log, toxiproxy.log, prometheus.log, prometheus/
        up.log               the output of `up --detach` after it has returned
        kept.log             the nodes' log after a failed run's end, as while `--keep` kept the cluster

`Recording` writes a run, one unbuffered write per line, so a killed bench loses at most one line. It holds a file lock
meanwhile, which distinguishes a running bench from a killed one. `StoredRun` reads a run. The manifest of a finished
run has a checksum for each file of evidence, because a truncated file could make a correct system look wrong.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import itertools
import math
import os
import re
import shlex
import shutil
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple, TypeVar

import msgspec

from bench import PROGRAM
from bench.core.case import Case
from bench.core.evidence import Evidence, TraceRecord
from bench.core.files import MAX_JSON_BYTES, OUT_OF_MEMORY, read_at_most
from bench.core.history import HistoryRecord
from bench.core.secrets import Secrets, of_variables
from bench.core.timeline import AnyRecord, Record
from bench.core.verdict import CheckResult, combined
from bench.runs import private_files
from bench.runs.manifest import FORMAT, Manifest
from bench.runs.private_files import PrivateFiles, write_atomically
from bench.systems.spec import SystemSpec
from bench.workloads import parse_history
from faults import locks
from faults.disk.file_system import why_unsuitable
from faults.errors import UserError, error_at_line, require_utf8
from faults.kinds.base import Name
from faults.unpatched import now, time

T = TypeVar("T")

# The files of a run, which the module's docstring describes.
MANIFEST = "manifest.json"
CASE = "case.json"
SMALLEST = "smallest.json"
HISTORY = "history.jsonl"
TIMELINE = "timeline.jsonl"
TRACE = "nodes/{}/trace.jsonl"
VERDICT = "verdict.json"
PYTEST = "pytest.json"
REPORT = "report.html"
LOG = "cluster.log"
OUTPUT = "up.log"
KEPT_LOG = "kept.log"

MIB = 1024 * 1024
BLOCK_BYTES = 512
"""The unit of `st_blocks`."""
MAX_NAME_LENGTH = 100
"""The length at which the folder name of a test or case is cut, because file systems refuse long names."""
UNSAFE_IN_NAME = re.compile(r"[^A-Za-z0-9_.,+=-]|^\.+")
"""Characters to replace in a folder name. They include brackets, because Redis treats its config path as a glob."""
STAMP = "%Y%m%dT%H%M%SZ"
"""The start of a run in UTC, with which the name of its folder begins."""
DECODE_ERRORS = (msgspec.MsgspecError, ValueError, RecursionError)


class RunOverError(Exception):
    """The run has finished, so nothing more can be recorded."""


class CheckResults(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    online: tuple[CheckResult, ...] = ()
    """Reported while the cluster ran. They cannot be checked again."""
    offline: tuple[CheckResult, ...] = ()
    """Derived from the evidence by `bench.runs.checking.check_all`."""

    @property
    def all(self) -> tuple[CheckResult, ...]:
        return (*self.online, *self.offline)


def require_local_disk(runs: Path, variable: str = "BENCH_RUNS", example: str = "/var/tmp/runs") -> Path:
    """Create and return the folder `runs`, which must be on a local disk. `variable` and `example` are for the error.

    Raises UserError if its file system could make correct nodes crash, and OSError.
    """
    runs.mkdir(parents=True, exist_ok=True)
    if reason := why_unsuitable(runs):
        raise UserError(
            f"cannot keep the data of nodes in {runs}: {reason}, like many shared folders; "
            f"set {variable} to a folder on a local disk, such as {example}"
        )
    return runs


class Recording:
    """A run being written to a new folder under `runs`. Thread-safe. Its methods raise OSError if a write fails."""

    def __init__(self, runs: Path, manifest: Manifest, case: Case | None = None) -> None:
        for path in (runs.absolute(), manifest.file, manifest.name, manifest.command, manifest.plan.system):
            require_utf8(path)
        if manifest.backend == "live":
            require_local_disk(runs.absolute())
        self._began_s = time.monotonic()
        self.zero_s = round(self._began_s, 6) if manifest.backend == "live" else 0.0
        """The monotonic clock's reading at the start of the run; 0 in virtual time."""
        self.manifest = manifest
        self.folder = _new_folder(runs.absolute(), manifest)
        self.log = self.folder / LOG
        self.toxiproxy_log = self.folder / "toxiproxy.log"
        self.prometheus_log = self.folder / "prometheus.log"
        self.prometheus_folder = self.folder / "prometheus"
        given = of_variables(os.environ) | manifest.system.secrets
        growing = (HISTORY, TIMELINE, LOG)
        self._private_files = PrivateFiles(self.folder, given, growing, replaced=(MANIFEST, CASE, VERDICT, PYTEST))
        self.secrets = self._private_files.secrets
        """The secrets that the bench was given for this run."""
        self._lock = locks.Lock()
        self._over = False
        self._ended_s: float | None = None
        self._final_sizes: dict[Path, int] = {}
        self._history = (self.folder / HISTORY).open("ab", buffering=0)
        self._timeline = (self.folder / TIMELINE).open("ab", buffering=0)
        # Lock first: other processes see the run as soon as it has a manifest.
        fcntl.flock(self._history, fcntl.LOCK_EX | fcntl.LOCK_NB)
        self._update_manifest(zero_s=self.zero_s or None)
        if case:
            write_atomically(self.folder / CASE, case.to_json(), self.secrets)

    def __enter__(self) -> Recording:
        if self.manifest.backend == "live":
            threading.Thread(target=self._private_files.keep_updating_list, name="secrets", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._private_files.close()
        self._history.close()
        self._timeline.close()

    def add_to_history(self, event: HistoryRecord) -> None:
        """Append an invocation or completion to the history file. Raises RunOverError once the run has ended."""
        self._append(self._history, event)

    def add_to_timeline(self, record: Record) -> None:
        """Append a record to the timeline file. Raises RunOverError once the run has ended."""
        self._append(self._timeline, record)

    def node_folder(self, node: str) -> Path:
        """Create and return the node's folder. Raises ValueError for an invalid name."""
        folder = self.folder / "nodes" / str(msgspec.convert(node, Name))
        folder.mkdir(parents=True, exist_ok=True)
        return folder

    def trace_file(self, node: str) -> Path:
        self.node_folder(node)
        return self.folder / TRACE.format(node)

    def trace(self, node: str, records: Iterable[TraceRecord]) -> None:
        """Write the trace of a simulated node."""
        self.trace_file(node).write_bytes(msgspec.json.Encoder().encode_lines(records))

    def stop_recording(self) -> None:
        """Exclude all later events from the run, although the cluster keeps running, as with `--keep`."""
        if self._ended_s is not None:
            return
        traces = (self.folder / TRACE.format(node) for node in self.manifest.plan.nodes)
        with self._lock:
            self._final_sizes = {file: file.stat().st_size for file in (*traces, self.log) if file.exists()}
            self._ended_s = time.monotonic()

    def end_writes(self) -> None:
        """Freeze the evidence: refuse further records, and trim the trace and log lines written after the run's end."""
        with self._lock:
            self._over = True
        while self._final_sizes:
            file, size = self._final_sizes.popitem()
            if file == self.log and file.stat().st_size > size:
                with file.open("rb") as log:
                    log.seek(size)
                    write_atomically(self.folder / KEPT_LOG, log.read(), self.secrets)
            os.truncate(file, size)

    @property
    def stored(self) -> StoredRun:
        return StoredRun(self.folder, self.manifest)

    def evidence(self) -> Evidence:
        """Read the evidence back from disk, exactly as `check` will later. Raises UserError for a damaged file."""
        return self.stored.read_evidence()

    def store_secrets(self) -> None:
        """List the secrets that the run's files have so far, for a report or an export of the unfinished run."""
        self._private_files.update_list()

    def finish(self, results: CheckResults, digest: str | None = None) -> None:
        """Store the results, the evidence's checksums and a simulated run's event `digest`, and end the run."""
        self.end_writes()
        write_json(self.folder / VERDICT, results, self.secrets)
        self._private_files.set_final_modes()
        ended_s = self._ended_s or time.monotonic()
        self._update_manifest(
            ended=now(),
            seconds=round(ended_s - self._began_s, 3),
            verdict=combined(results.all) if results.all else None,
            digest=digest,
            checksums={name: _checksum(file) for name, file in self.stored.evidence_files().items()},
        )
        self._history.close()  # Releases the lock.

    def _append(self, file: BinaryIO, value: object) -> None:
        line = msgspec.json.encode(value) + b"\n"
        with self._lock:
            if self._over:
                raise RunOverError("cannot record an event: the run is over")
            if self._ended_s is not None:
                return
            written = file.write(line)
            if written != len(line):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), file.name)

    def _update_manifest(self, **changes: object) -> None:
        self.manifest = msgspec.structs.replace(self.manifest, **changes)
        write_json(self.folder / MANIFEST, self.manifest, self.secrets)


def _new_folder(runs: Path, manifest: Manifest) -> Path:
    """Create a folder whose name is unique among the runs of all scenarios, so that it can serve as the run's ID."""
    stamp = manifest.began.strftime(STAMP)
    if manifest.backend != "live" or manifest.plan.seed:
        stamp += f"-seed-{manifest.plan.seed}"
    safe_name = UNSAFE_IN_NAME.sub("_", manifest.name.removesuffix("]"))
    parent = runs / (safe_name[:MAX_NAME_LENGTH] or "_")
    for attempt in itertools.count():
        name = f"{stamp}-{attempt}" if attempt else stamp
        parent.mkdir(parents=True, exist_ok=True)
        if any(os.path.lexists(other / name) for other in runs.iterdir()):
            continue
        # Another process may take the name in between, or remove the empty parent.
        with contextlib.suppress(FileExistsError, FileNotFoundError):
            (parent / name).mkdir()
            break
    return parent / name


def write_json(file: Path, value: object, secrets: Secrets | None = None) -> None:
    write_atomically(file, msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n", secrets)


class RunState(StrEnum):
    RUNNING = "running"
    ENDED = "ended"
    ABORTED = "aborted"
    """The bench died before it finished the run."""


@dataclass(frozen=True)
class StoredRun:
    """A run on disk. Its methods raise UserError for a missing or damaged file."""

    folder: Path
    manifest: Manifest

    @property
    def id(self) -> str:
        return self.folder.name

    @property
    def argument(self) -> str:
        """The run in a shell command: its ID or, since `runs` does not list an export, its folder."""
        return shlex.quote(str(self.folder) if self.manifest.is_export else self.id)

    def located(self, case: Case) -> Case:
        """Return one of this run's cases with a usable system. That of an export is relative to its folder."""
        return case.on(str(SystemSpec.parse(case.system).under(self.folder))) if self.manifest.is_export else case

    @property
    def report(self) -> Path:
        return self.folder / REPORT

    @property
    def state(self) -> RunState:
        with contextlib.suppress(FileNotFoundError), (self.folder / HISTORY).open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return RunState.RUNNING
        return RunState.ABORTED if self.manifest.ended is None else RunState.ENDED

    @property
    def size_bytes(self) -> int:
        total = 0
        for folder, _, files in os.walk(self.folder):
            for file in files:
                with contextlib.suppress(FileNotFoundError):  # A running node deletes files.
                    stat = Path(folder, file).lstat()
                    # Large files may be sparse. For small ones, some file systems report no blocks at all.
                    total += min(stat.st_size, max(stat.st_blocks * BLOCK_BYTES, MIB))
        return total

    def evidence_files(self) -> dict[str, Path]:
        """Return the existing files that the checks read, by their path in the run's folder."""
        names = (HISTORY, TIMELINE, *map(TRACE.format, self.manifest.plan.nodes))
        return {name: self.folder / name for name in names if (self.folder / name).exists()}

    @property
    def evidence_bytes(self) -> int:
        return sum(file.stat().st_size for file in self.evidence_files().values())

    def case(self) -> Case | None:
        file = self.folder / CASE
        return load(file, Case.from_json) if file.exists() else None

    def results(self) -> CheckResults | None:
        """Return the results, or None if the run did not finish."""
        if self.manifest.ended is None:
            return None
        return load(self.folder / VERDICT, msgspec.json.Decoder(CheckResults).decode)

    def evidence(self) -> Evidence:
        """Return the run's history, timeline and traces.

        The evidence of a running cluster is cut off at the time of this call. Its files are read one after another, so
        a later file could otherwise show an effect whose cause an earlier file lacks.
        """
        if self.manifest.zero_s is None or self.state is not RunState.RUNNING:
            return self.read_evidence()
        now_s = time.monotonic() - self.manifest.zero_s
        return self.read_evidence().until(now_s)

    def read_evidence(self) -> Evidence:
        """Parse the run's history, timeline and traces in full. For a running cluster, use `evidence` instead."""
        manifest = self.manifest
        plan = manifest.plan
        traces = {}
        for node in plan.nodes:
            name = TRACE.format(node)
            if name in manifest.checksums or (self.folder / name).exists():
                traces[node] = self._parse_lines(name, _trace)
        operations = self._parse_lines(HISTORY, parse_history)
        timeline = self._parse_lines(TIMELINE, _timeline)
        return Evidence(
            operations,
            traces,
            timeline,
            plan.settings,
            manifest.guarantees,
            manifest.expected,
            plan.spares,
            manifest.system_timeout_scale,
        )

    def secrets(self) -> Secrets:
        """Return the secrets that the bench was given, and that the run's files have."""
        file = self.folder / private_files.LIST
        listed = load(file, private_files.parse_list) if file.exists() else ()
        return Secrets(listed, paths=[str(self.folder.absolute().parent.parent)])

    def history_records(self) -> list[HistoryRecord]:
        """Return the lines of the history as they are stored, with each attempt of a retried write."""
        decode = msgspec.json.Decoder(HistoryRecord).decode
        return self._parse_lines(HISTORY, lambda lines: list(map(decode, lines)))

    @property
    def log_bytes(self) -> int:
        file = self.folder / LOG
        return file.stat().st_size if file.is_file() else 0

    def log_lines(self) -> Iterator[str]:
        file = self.folder / LOG
        # A link in a run from elsewhere would copy any file into the report.
        if file.is_file() and not file.is_symlink():
            with file.open(errors="replace") as log:
                yield from map(str.rstrip, log)

    def _parse_lines(self, name: str, parse: Callable[[list[bytes]], T]) -> T:
        def verify_and_parse(content: bytes) -> T:
            if self.manifest.checksums.get(name) not in (None, zlib.crc32(content)):
                raise UserError("changed after the run ended; restore the file, or repeat the run")
            # A last line without a newline is torn: its writer was killed, or the disk was full.
            return parse(content.split(b"\n")[:-1])

        return load(self.folder / name, verify_and_parse)


def load(file: Path, parse: Callable[[bytes], T]) -> T:
    """Return the parsed content of one of a run's files. Raises UserError if it is unreadable or damaged."""
    try:
        # The evidence of a long run has any size, but a link to a device or a pipe may have no end.
        if file.exists() and not file.is_file():
            raise UserError("not a regular file")
        return parse(file.read_bytes() if file.suffix == ".jsonl" else read_at_most(file, MAX_JSON_BYTES))
    except MemoryError:
        raise UserError(f"{file}: {OUT_OF_MEMORY}") from None
    except OSError as error:
        raise UserError(f"{file}: {error.strerror}") from error
    except DECODE_ERRORS as error:
        raise UserError(f"{file}: {error}") from error


def _checksum(file: Path) -> int:
    """Return the CRC-32 of a file, which may be larger than the memory."""
    checksum = 0
    with file.open("rb") as content:
        while block := content.read(MIB):
            checksum = zlib.crc32(block, checksum)
    return checksum


def _timeline(lines: list[bytes]) -> tuple[Record, ...]:
    decode = msgspec.json.Decoder(AnyRecord).decode
    records = []
    for number, line in enumerate(lines, 1):
        try:
            records.append(decode(line))
        except DECODE_ERRORS as error:
            raise error_at_line(number, str(error)) from error
    return tuple(records)


def _trace(lines: list[bytes]) -> tuple[TraceRecord, ...]:
    """Decode a node's trace. Skip torn lines only where a kill leaves them: at the end, or before a restart."""
    decode = msgspec.json.Decoder(dict[str, Any]).decode
    records: list[TraceRecord] = []
    torn: UserError | None = None
    for number, line in enumerate(lines, 1):
        try:
            record = decode(line)
            if not isinstance(record.get("event"), str) or not isinstance(record.get("at_s"), int | float):
                raise ValueError("the record lacks `event` or `at_s`")
        except DECODE_ERRORS as error:
            torn = torn or error_at_line(number, str(error))
            continue
        if torn and record["event"] != "start":
            raise torn
        torn = None
        records.append(record)
    return tuple(records)


def _manifest(content: bytes) -> Manifest:
    version = msgspec.json.decode(content, type=dict[str, Any]).get("format")
    if version != FORMAT:
        advice = "use the release that wrote it, or delete its folder"
        raise UserError(f"cannot read a run of format {version}: this program reads format {FORMAT}; {advice}")
    return msgspec.json.decode(content, type=Manifest)


def read(folder: Path) -> StoredRun:
    """Return the run in this folder. Raises UserError if its manifest is missing, damaged or of another format."""
    manifest = load(folder / MANIFEST, _manifest)
    return StoredRun(folder, manifest.in_folder(folder) if manifest.is_export else manifest)


def with_results(run: StoredRun, results: CheckResults) -> StoredRun:
    """Save check results for a run that was stored unchecked, and return the updated run. Raises OSError."""
    write_json(run.folder / VERDICT, results)
    stored = load(run.folder / MANIFEST, _manifest)
    write_json(run.folder / MANIFEST, msgspec.structs.replace(stored, verdict=combined(results.all)))
    return read(run.folder)


def write(
    folder: Path, manifest: Manifest, case: Case | None, history: Iterable[HistoryRecord], evidence: Evidence
) -> StoredRun:
    """Write a run without results or a log into `folder`. `evidence` has its timeline and traces. Raises OSError."""
    lines: dict[str, Iterable[object]] = {HISTORY: history, TIMELINE: evidence.timeline}
    lines |= {TRACE.format(node): trace for node, trace in evidence.traces.items()}
    files = {name: msgspec.json.Encoder().encode_lines(records) for name, records in lines.items()}
    checksums = {name: zlib.crc32(content) for name, content in files.items()}
    unpack(folder, files | ({CASE: case.to_json()} if case else {}))
    write_json(folder / VERDICT, CheckResults())
    write_json(folder / MANIFEST, msgspec.structs.replace(manifest, checksums=checksums))
    return read(folder)


class Listing(NamedTuple):
    runs: tuple[StoredRun, ...]
    unreadable: tuple[UserError, ...]


def _glob_in_parents(runs: Path, pattern: str) -> Iterator[Path]:
    for parent in runs.glob("*"):
        with contextlib.suppress(FileNotFoundError):  # Another bench has just removed it.
            yield from parent.glob(pattern)


def _run_folders(runs: Path) -> Iterator[Path]:
    return (manifest.parent for manifest in _glob_in_parents(runs, f"*/{MANIFEST}"))


def runs_in(folder: Path) -> Listing:
    """Return the runs under `folder`, newest first, and an error for each unreadable one.

    Skips symbolic links, so that pruning stays inside the folder.
    """
    runs: list[StoredRun] = []
    unreadable: list[UserError] = []
    for path in _run_folders(folder):
        if path.is_symlink() or path.parent.is_symlink():
            continue
        try:
            runs.append(read(path))
        except UserError as error:
            unreadable.append(error)
    runs.sort(key=lambda run: run.manifest.began, reverse=True)
    return Listing(tuple(runs), tuple(unreadable))


def require_readable_since(folder: Path, since_s: float) -> None:
    """Raise UserError if a run under `folder` is unreadable, and may have begun after the Unix time `since_s`.

    "last" would otherwise select an older run, whose verdict the user takes for that of the newest.
    """
    starts = {path: _latest_start_s(path) for path in _glob_in_parents(folder, "*")}
    for path in sorted(starts, key=starts.__getitem__, reverse=True):
        if starts[path] <= since_s:
            return
        try:
            read(path)
        except UserError as error:
            if path.exists():  # Otherwise another bench has just removed it.
                raise UserError(f"cannot use the last run: {error}; delete it, or pass the ID of another") from error


class _Start(msgspec.Struct):
    """The part of a manifest, in any format, that dates its run."""

    began: datetime


def _latest_start_s(run: Path) -> float:
    """Return the latest Unix time at which a run, readable or not, may have begun. -inf if the path is no run."""
    with contextlib.suppress(OSError, *DECODE_ERRORS):
        return load(run / MANIFEST, msgspec.json.Decoder(_Start).decode).began.timestamp()
    with contextlib.suppress(ValueError):
        second = datetime.strptime(run.name.partition("-")[0], STAMP).replace(tzinfo=UTC)
        return (second + timedelta(seconds=1)).timestamp()
    with contextlib.suppress(OSError):  # The folder was renamed.
        return (run / HISTORY).stat().st_mtime
    return -math.inf


def find(folder: Path, name: str) -> StoredRun:
    """Return the run with this ID or path, or the newest for "last".

    Raises UserError unless exactly one run matches and is readable.
    """
    runs = runs_in(folder).runs
    if name == "last":
        require_readable_since(folder, runs[0].manifest.began.timestamp() if runs else -math.inf)
    matching = runs[:1] if name == "last" else [run for run in runs if run.id == name]
    match matching:
        case [run]:
            return run
        case [] if os.path.isdir(name):  # noqa: PTH112  Path.is_dir raises for a name that is too long.
            if not Path(name, MANIFEST).exists():
                raise UserError(
                    f"{name} is not a run: it has no {MANIFEST}; name a run's folder, or its ID from `runs`"
                )
            return read(Path(name))
        case [] if unlisted := [path for path in _run_folders(folder) if path.name == name]:
            return read(unlisted[0])  # This raises the reason why it is not listed.
        case []:
            hint = f"`{PROGRAM} runs` lists the runs; pytest stores a passed test's run only with --cluster-runs"
            raise UserError(f"there is no run {name!r} in {folder.absolute()}; {hint}")
        case several:
            raise UserError(f"{name} is ambiguous: {' or '.join(str(run.folder) for run in several)}; name one of them")


def prune(folder: Path, keep: int) -> Iterator[tuple[StoredRun, int]]:
    """Remove runs older than the `keep` newest, unless still running. Yield each with its size in bytes."""
    for run in runs_in(folder).runs[keep:]:
        if run.state is not RunState.RUNNING:
            size_bytes = run.size_bytes
            remove(run.folder)
            yield run, size_bytes


def pack(run: Path, system: str, round_file: Path | None) -> dict[str, bytes]:
    """Return a finished run's files by relative path, without the nodes' data, to send them to another machine.

    First rewrites the stored case and manifest to use `system` and `round_file`, the receiving machine's paths.
    """
    stored = read(run)
    if case := stored.case():
        (run / CASE).write_bytes(case.on(system).to_json())
    plan = msgspec.structs.replace(stored.manifest.plan, system=system)
    manifest = msgspec.structs.replace(stored.manifest, plan=plan, file=str(round_file) if round_file else None)
    write_json(run / MANIFEST, manifest)
    paths = [*run.glob("*"), *run.glob("nodes/*/*")]
    return {str(path.relative_to(run)): path.read_bytes() for path in paths if path.is_file()}


def unpack(run: Path, files: Mapping[str, bytes]) -> None:
    """Write the result of `pack` to this folder. Raises OSError."""
    secrets = Secrets(private_files.parse_list(files.get(private_files.LIST, b"[]")))
    for name, content in files.items():
        (run / name).parent.mkdir(parents=True, exist_ok=True)
        write_atomically(run / name, content, secrets)


def remove(run: Path) -> None:
    """Remove the folder of a finished run. Raises OSError."""
    shutil.rmtree(run)
    with contextlib.suppress(OSError):  # The parent has other runs.
        run.parent.rmdir()
