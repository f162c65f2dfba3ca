"""The errors of a user's code, with tracebacks that show the user's frames and hide the bench's."""

import contextlib
import linecache
import sys
import sysconfig
import textwrap
import traceback
from functools import cache
from pathlib import Path

from bench.core.errors import UnsupportedError, WaitTimeoutError
from bench.core.user_code.timeouts import TimeLimitError
from bench.core.violation import Place
from faults.errors import UserError

ROOT = Path(__file__).resolve().parents[3]
OWN_PACKAGES = (ROOT / "bench", ROOT / "faults", ROOT / "node")
BUILT_IN_SCENARIOS = ROOT / "bench" / "scenarios"
"""The tests in this folder count as user code."""
FINDINGS = ROOT / "findings"
"""Scenarios in this folder count as user code, even when installed in site-packages."""
GLUE_FILES = (contextlib.__file__, "<string>")
"""Frames of context managers and generated dataclass methods."""
CYTHON_SUFFIXES = (".pyx", ".pxi", ".pxd")
"""Frames of compiled libraries, such as psycopg. Their paths are relative to the folder of the build."""
LIBRARIES = {Path(sysconfig.get_path(name)).resolve() for name in ("stdlib", "platstdlib", "purelib", "platlib")}


def without_pytest(error: BaseException) -> BaseException:
    """Convert pytest's failure exception to AssertionError and its skip to UnsupportedError. Return others as is."""
    pytest = sys.modules.get("pytest")  # It takes long to import, and code that raises these has done so.
    if pytest and isinstance(error, pytest.skip.Exception):
        return UnsupportedError(str(error))
    if pytest and isinstance(error, pytest.fail.Exception):
        if isinstance(error.__context__, UserError) and not is_raised_by_user(error):
            return UserError(str(error))  # The plugin has reported a mistake, such as a wrong marker.
        return AssertionError(str(error)).with_traceback(error.__traceback__)
    return error


def line_of(error: BaseException) -> str:
    """Return "file:line" of the innermost user frame, or "" if there is none."""
    frames = _user_frames(error)
    return f"{Path(frames[-1].filename).name}:{frames[-1].lineno}" if frames else ""


def place_of_error(error: BaseException, kind: str) -> Place | None:
    """Return the innermost statement of the user's code in the error's traceback, or None if there is none."""
    frames = _user_frames(error)
    if not frames:
        return None
    statement = next(iter(_source_lines(error)), "").strip()
    return Place(Path(frames[-1].filename).name, frames[-1].lineno or 0, statement, kind)


def headline(error: BaseException) -> str:
    """Return the user's "file:line" and the first line of the error's message, or of its source if it has none."""
    code = [line.strip() for line in _source_lines(error)]
    lines = _message_lines(error) or code or [type(error).__name__]
    if isinstance(error, WaitTimeoutError):
        lines = _escape_surrogates(error.problem).splitlines() or lines
    return f"{line_of(error)} {lines[0]}".strip()


def type_and_message(error: BaseException) -> str:
    """Return the line of a traceback that has the error's type and the beginning of its message."""
    lines = _escape_surrogates("".join(traceback.format_exception_only(error))).splitlines()
    return next(line for line in lines if not line.startswith(" "))  # A SyntaxError begins with its source.


def error_details(error: BaseException) -> tuple[str, ...]:
    """Return the lines to print below an error's summary: the failing source, and the message after its first line."""
    source = [f">   {line}" for line in _source_lines(error)]
    rest_of_message = [f"    {line}" for line in _message_lines(error)[1:]]
    return (*source, *rest_of_message)


def _message_lines(error: BaseException) -> list[str]:
    return _escape_surrogates(str(error)).splitlines()


def _escape_surrogates(text: str) -> str:
    """Escape lone surrogates, which UTF-8 cannot encode."""
    return text.encode(errors="backslashreplace").decode()


def _source_lines(error: BaseException) -> list[str]:
    frames = _user_frames(error)
    if not frames or frames[-1].lineno is None:
        return []
    first = frames[-1].lineno
    last = frames[-1].end_lineno or first
    lines = linecache.getlines(frames[-1].filename)[first - 1 : last]
    return textwrap.dedent("".join(lines)).splitlines()


def is_raised_by_user(error: BaseException) -> bool:
    """Return whether the error came from the user's code or a library that it called, rather than from the bench."""
    frames = _frames_outside_libraries(error)
    return bool(frames) and _is_user_file(frames[-1].filename)


def _user_frames(error: BaseException) -> list[traceback.FrameSummary]:
    return [frame for frame in _frames_outside_libraries(error) if _is_user_file(frame.filename)]


def _frames_outside_libraries(error: BaseException) -> list[traceback.FrameSummary]:
    return [frame for frame in traceback.extract_tb(error.__traceback__) if not _is_library(frame.filename)]


def user_traceback(error: BaseException) -> str:
    """Format the traceback, including chained errors, without the frames of the bench and of the test runner."""
    summary = traceback.TracebackException.from_exception(error)
    pending: list[traceback.TracebackException | None] = [summary]
    while pending:
        link = pending.pop()
        if link is not None:
            frames = [frame for frame in link.stack if _is_user_file(frame.filename)]
            first = next((index for index, frame in enumerate(frames) if not _is_library(frame.filename)), 0)
            link.stack = traceback.StackSummary.from_list(frames[first:])
            pending += [link.__cause__, link.__context__, *(link.exceptions or ())]
    return _escape_surrogates("".join(summary.format()).rstrip())


def drop_own_frames(error: BaseException) -> None:
    """Cut the traceback of a UserError or TimeLimitError, in place, so that it ends at the user's last frame.

    Other errors may be bugs in the bench, and keep all their frames.
    """
    last_user_entry = None
    entry = error.__traceback__
    while entry is not None:
        if _is_user_file(entry.tb_frame.f_code.co_filename):
            last_user_entry = entry
        entry = entry.tb_next
    if last_user_entry is not None and isinstance(error, UserError | TimeLimitError):
        last_user_entry.tb_next = None


def is_project_file(filename: str) -> bool:
    """Return whether the file is the user's own, and neither the bench's nor a library's."""
    return _is_user_file(filename) and not _is_library(filename)


def _is_library(filename: str) -> bool:
    """Return whether the file is neither bench code nor user code. The bench may itself be in site-packages."""
    if filename.endswith(CYTHON_SUFFIXES):
        return True
    folders = _folders_of(Path(filename).absolute())
    return _is_glue(filename) or (bool(folders & LIBRARIES) and folders.isdisjoint((*OWN_PACKAGES, FINDINGS)))


def _is_glue(filename: str) -> bool:
    return filename in GLUE_FILES or filename.startswith("<frozen ")


def _is_user_file(filename: str) -> bool:
    if _is_glue(filename):
        return False
    file = Path(filename).absolute()
    folders = _folders_of(file)
    is_built_in_test = BUILT_IN_SCENARIOS in folders and file.name.startswith("test_")
    return is_built_in_test or folders.isdisjoint(OWN_PACKAGES)


@cache
def _folders_of(file: Path) -> frozenset[Path]:
    """Return the real folders above an absolute path. Each traceback has dozens of frames, mostly in the same files."""
    return frozenset(file.resolve().parents)
