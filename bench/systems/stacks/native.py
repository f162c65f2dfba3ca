"""Stack dumps with gdb, for native programs such as those in C or Rust. gdb stops the process for a second or two."""

import re
import shutil

import psutil

from bench.systems.stacks.threads import MAX_DEPTH, Frame, NoStacksError, Thread, output_of
from faults.processes import tracing

SETTINGS = ("set debuginfod enabled off", "set auto-load off", "set width 0", "set print frame-arguments none")
READ_ONLY = ("set may-write-memory off", "maint set target-non-stop off")
"""Otherwise gdb plants breakpoints as it attaches. If it is then killed, the program later dies of SIGTRAP."""
THREAD = re.compile(r"^(Thread \d+ .*):\n((?:#.*\n)+)", re.MULTILINE)
FRAME = re.compile(r"#\d+\s+(?:0x\w+ in )?(.+?) \(.*?\)(?: at (\S+):(\d+)| from (\S+))?$", re.MULTILINE)
"""The function, and its file and line, or else its library."""
STANDARD = re.compile(
    r"/lib(c|pthread|stdc\+\+)[.-]|\.\./sysdeps/|\./(nptl|time|posix)/|/usr/include/|/rustc/|^library/"
)


def native_threads(pid: int) -> list[Thread]:
    """Return the threads of a process, which gdb stops meanwhile. Raises NoStacksError if gdb is missing or fails."""
    if not shutil.which("gdb"):
        raise NoStacksError("a native program needs gdb; install it")
    tracing.allow(pid)
    settings = [f"--init-eval-command={setting}" for setting in (*SETTINGS, *READ_ONLY)]
    argv = ["gdb", "--batch", "--nx", *settings, f"--pid={pid}", "-ex", f"thread apply all bt {MAX_DEPTH}"]
    process = psutil.Process(pid)
    was_paused = process.status() == psutil.STATUS_STOPPED
    try:
        output = output_of(argv)
    except BaseException:
        if not was_paused:  # gdb attaches with SIGSTOP, which takes effect if it dies before it has consumed that.
            process.resume()
        raise
    threads = [Thread(name, [_frame(*parts) for parts in FRAME.findall(body)]) for name, body in THREAD.findall(output)]
    if not threads:
        raise NoStacksError("gdb could not attach to the process; see kernel.yama.ptrace_scope")
    return threads


def _frame(function: str, file: str, line: str, library: str) -> Frame:
    is_own = not STANDARD.search(file or library) and function != "??"
    return Frame(function, file, int(line or 0), is_own)
