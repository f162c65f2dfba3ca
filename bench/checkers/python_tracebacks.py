"""The exceptions in a Python node's log, and which of them ended a thread.

The line "Exception in thread NAME:" does not identify the exception. Python prints the causes of a chained exception
first, other threads print in between, and a `threading.excepthook` may omit that line. But a traceback reaches up only
to the frame that caught the exception. So the one that ended a thread, and no other, has `Thread._bootstrap_inner`.

If `sys.tracebacklimit` hides that frame, the thread died of the last exception in the chain after its heading. No line
marks the end of a chain, so `TracebackReader.settle` reports that exception.
"""

import re
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from bench.checkers.logs import PROGRAMMING_ERROR, plain

TRACEBACK = "Traceback (most recent call last):"
THREAD = "Exception in thread "
HEADING = re.compile(rf"{THREAD}(.+):$")
BARE_THREAD = "Exception ignored in thread started by"
"""The heading for `_thread.start_new_thread`. Only the exception itself follows, without its causes."""
BEGINNINGS = (TRACEBACK, THREAD, BARE_THREAD)
NO_NAME = "without a name"
CHAINED = re.compile(r"During handling of the above exception|The above exception was the direct cause")
FRAME = re.compile(
    r'(?P<prefix>.*?)(?: +\| )?  File "(?P<folder>.*/)?(?P<file>.*)", line (?P<line>\d+), in (?P<function>\S+)'
)
STANDARD_LIBRARY = re.compile(r".*/lib(64)?/python3[.\dt]*/(?!\w+-packages/)|<frozen ")
NOT_THE_PROGRAM = (STANDARD_LIBRARY, re.compile("<"), re.compile(r".*/\w+-packages/"))
"""The files of the standard library, of generated code and of installed packages, from the least telling."""
GROUP_MARGIN = re.compile(r"^ +\|( |$)")
GROUP_RULE = re.compile(r" +(?P<opens>\+-)?\+-{16}(?P<closes>-{20})?")
"""The line above each member of an exception group, or below the last one."""
GROUP = re.compile(r"\((?P<size>\d+) sub-exceptions?\)$")
MAX_GROUP_SIZE = 16
"""Python prints 15 members, and then one that counts the others."""
EXCEPTION = re.compile(r'(?P<name>[A-Za-z_][\w.<>]*)(: .*|:?$|(?="[,}]))')
AFTER_CARETS = re.compile(r"[ ^~]*([\w.]+(?:Error|Exception))[ ^~]*(?=:|$)")
"""An exception between another thread's margin and carets, which Python 3.11 writes one by one if unbuffered."""
BEFORE_OTHER_LINE = re.compile(r"(?P<name>[A-Za-z_][\w.]*?[a-z](Error|Exception))(?=[\d\[{]|[A-Z]{2})")
"""A class that another thread's time or level follows, because unbuffered Python 3.11 writes the message separately."""
CONVENTIONAL_NAME = re.compile(
    r"\w(Error|Exception|Group|Exit|Interrupt|Iteration|Warning)$|^Exception$|\.(_?[A-Z]\w+|\w*error|timeout)$"
)
CONNECTION_CLASS = re.compile(
    r"(Connect(ion)?|Network|Socket|SSLEOF|SSLZeroReturn|SSLSyscall|Time[oO]ut|ChunkedEncoding|MaxRetry)(Error|Exception)"
    r"|Connection(Reset|Refused|Aborted|Closed|Lost|Loss|Dropped|Fail)|BrokenPipe|Disconnect|IncompleteRead"
    r"|(?i:timed?out|gaierror|StreamClosedError)$"
)
CONNECTION_MESSAGE = re.compile(
    r"(?i)connection (was |is )?(reset|refused|abort|closed|lost|broken)|(closed|lost) (the )?connection|broken pipe"
    r"|timed out|timeout expired|no route to host|(network|host) is (unreachable|down)|endpoint is not connected"
    r"|connect call failed|name or service not known|failure in name resolution|EOF occurred in violation of protocol"
)
ON_SOCKET = re.compile(r"sock|recv|\.send(all|to|msg)?\(|\b[rw]file\b|\.makefile\(|connection\.py")
END_OF_STREAM = re.compile(r"EOFError|OSError: \[Errno 9\]")
"""The errors of a closed connection that a file can raise too."""
CLOSED_LISTENER = ("socket.py accept", "OSError: [Errno 22] Invalid argument")
"""The frame and the error of a thread whose listener was shut down, which is the usual way to end an accept loop."""
MAX_DYING_THREADS = 100
MAX_SKIPPED_LINES = 10_000
"""The number of other lines after which a traceback counts as cut off."""


class LoggedException(NamedTuple):
    line: str
    """The class and the first line of the message, as in "KeyError: 'x'"."""
    thread: str = ""
    """The name of the thread that crashed with it. Empty if the node caught it, or if it is a connection's error."""
    place: str = ""
    """The program's innermost frame with its statement, as in "store.py:5 assert index > applied"."""


def is_connection_error(line: str) -> bool:
    """Return whether an exception, such as "TimeoutError: timed out", is a connection's error or a timeout.

    A log does not show base classes. A library's class therefore counts by its name, or by the error that it quotes.
    """
    name, _, message = line.partition(": ")
    if CONNECTION_CLASS.search(name.rpartition(".")[2]):
        return True
    is_bug = PROGRAMMING_ERROR.fullmatch(name) or name in ("AssertionError", "ValueError")
    return not is_bug and bool(CONNECTION_MESSAGE.search(message))


@dataclass
class _Traceback:
    """A traceback whose exception is yet to come."""

    thread: str = ""
    """The thread that it has ended, if any."""
    may_be_cause: bool = False
    """Whether only a heading names that thread, which may have died of a later exception in the chain."""
    prefix: re.Pattern[str] | None = None
    """The text that a logger puts before each of its lines."""
    frame: str = ""
    """The file and function of the last frame so far."""
    source: str = ""
    """The code that is quoted for that frame."""
    place: str = ""
    """The program's last frame so far. Without one, the most telling other frame stands in."""
    place_rank: int = 0
    awaits_statement: bool = False
    """Whether the next line of source belongs to `place`."""
    is_group: bool = False
    group_size: int = 0
    """The number of members that Python prints for the last exception group."""
    members_left: list[int] = field(default_factory=list)
    """The number of members that have yet to begin in each open group, from the outermost one."""
    member: str = ""
    """The last exception so far in the chain of the current member."""

    def enter(self, frame: re.Match[str]) -> None:
        self.prefix = re.compile(r"\d+".join(map(re.escape, re.split(r"\d+", frame["prefix"]))))
        self.frame = f"{frame['file']} {frame['function']}"
        self.source = ""
        path = f"{frame['folder'] or ''}{frame['file']}"
        rank = next((rank for rank, kind in enumerate(NOT_THE_PROGRAM) if kind.match(path)), len(NOT_THE_PROGRAM))
        self.awaits_statement = rank >= self.place_rank
        if self.awaits_statement:
            self.place = f"{frame['file']}:{frame['line']}"
            self.place_rank = rank

    def quote(self, source: str) -> None:
        self.source += source
        if self.awaits_statement and source.strip(" ^~"):
            self.place += f" {source.strip()}"
        self.awaits_statement = False

    def without_prefix(self, line: str) -> str:
        found = self.prefix and self.prefix.match(line)
        return line[found.end() :] if found else line

    def exception_in(self, text: str) -> str:
        """Return the exception on this line, or "" for a line of another thread, such as "INFO: elected"."""
        found = BEFORE_OTHER_LINE.match(text) or EXCEPTION.match(text)
        if found is None:
            return ""
        name = found["name"]
        may_raise = bool(self.frame) and (not self.source or "raise " in self.source)
        is_class = may_raise and name[0].isupper() and not name.isupper()
        is_raised = f"raise {name.rpartition('.')[2]}" in self.source
        return found[0].removesuffix(":") if CONVENTIONAL_NAME.search(name) or is_class or is_raised else ""

    def result(self, line: str) -> LoggedException:
        is_ended = END_OF_STREAM.match(line) and ON_SOCKET.search(f"{self.frame} {self.source}")
        is_closed = is_ended or (self.frame, line) == CLOSED_LISTENER
        return LoggedException(line, "" if is_closed or is_connection_error(line) else self.thread, self.place)


class TracebackReader:
    """A parser for the output of one process.

    If tracebacks overlap, a line belongs to the latest one: `logging` prints a whole traceback at once, but a dying
    thread prints line by line. That order does not hold between threads that die together, as at a cut. If one of them
    prints a cause while another prints its final exception, the two may be swapped. Then only the last exception of all
    counts as a crash, because no chain can continue after it.
    """

    def __init__(self) -> None:
        self._open: list[_Traceback] = []
        self._names: deque[str] = deque(maxlen=MAX_DYING_THREADS)
        """The threads that have printed their heading, but not their `_bootstrap_inner` frame."""
        self._next: _Traceback | None = None
        """The traceback that a heading, or the link of a chain after it, has announced."""
        self._is_chain_end = False
        """Whether the last exception is also the last of `_unsettled`, so that a link replaces it."""
        self._unsettled: list[LoggedException] = []
        """The last exception so far after each heading, while the process has shown no `_bootstrap_inner` frame."""
        self._shows_bootstrap = False
        self._die_together = False
        """Whether the last heading came before an earlier thread's exception, and some thread is still printing."""
        self._has_printed_cause = False
        """Whether one of several dying threads has printed a cause during the tracebacks that are open."""
        self._skipped = 0

    def read(self, lines: Sequence[str]) -> Iterator[LoggedException]:
        """Yield the exceptions that these further lines complete. One line may hold a whole traceback, as in JSON."""
        is_idle = not (self._open or self._next or self._is_chain_end)
        if is_idle and not any(map("\n".join(lines).__contains__, BEGINNINGS)):
            return
        for line in map(plain, lines):
            for part in line.split("\n") if TRACEBACK in line else [line]:
                yield from self._read_line(part)

    def settle(self) -> list[LoggedException]:
        """Return the exceptions of dead threads that only the end of the output identifies."""
        unsettled, self._unsettled = self._unsettled, []
        return unsettled

    def _read_line(self, line: str) -> Iterator[LoggedException]:
        self._skipped += 1
        if THREAD in line:
            line = self._read_headings(line)
        if BARE_THREAD in line:
            self._next = _Traceback(thread=NO_NAME)
            self._skipped = 0
        if TRACEBACK in line:
            for _ in range(line.count(TRACEBACK)):
                self._begin(line)
        elif self._skipped > MAX_SKIPPED_LINES:
            self._open.clear()
            self._next = None
            self._is_chain_end = False
        elif self._open:
            yield from self._continue(self._open[-1], line)
        elif self._is_chain_end and CHAINED.search(line):
            self._is_chain_end = False
            del self._unsettled[-1:]
            self._announce(self._names[-1])
        elif self._next and self._next.exception_in(line):  # It has no frames.
            self._begin(line)
            yield from self._continue(self._open[-1], line)

    def _read_headings(self, line: str) -> str:
        """Note the threads whose headings are on the line, and return the line without the words of a heading.

        Unbuffered, Python writes a heading in pieces, so another thread's text can come between them.
        """
        heading = HEADING.search(line)
        if heading and line.count(THREAD) == 1:
            names = [heading[1]]
        elif self._open or self._names or line.count(THREAD) > 1:
            names = [NO_NAME] * line.count(THREAD)
        else:
            return line
        for name in names:
            self._die_together = bool(self._names) or any(traceback.thread for traceback in self._open)
            self._names.append(name)
        if HEADING.match(line):  # After a logger's prefix, those may be the node's words for a caught exception.
            self._announce(names[-1])
        return "" if HEADING.match(line) and TRACEBACK not in line else line.replace(THREAD, "")

    def _announce(self, thread: str) -> None:
        self._skipped = 0
        if not self._shows_bootstrap:
            self._next = _Traceback(thread=thread, may_be_cause=True)

    def _begin(self, line: str) -> None:
        self._skipped = 0
        is_member = self._open and self._open[-1].members_left and "| " in line
        if not is_member:
            self._has_printed_cause &= bool(self._open)
            traceback = self._next or _Traceback()
            traceback.is_group = f"Group {TRACEBACK}" in line
            self._open.append(traceback)
            self._next = None

    def _continue(self, traceback: _Traceback, line: str) -> Iterator[LoggedException]:
        if ", in " in line and (frame := FRAME.match(line)):
            # A dump of a running thread's stack has that frame too, but below `_bootstrap`.
            if frame["function"] == "_bootstrap_inner" and not traceback.frame.endswith(" _bootstrap"):
                self._mark_as_fatal()
            traceback.enter(frame)
            return
        line = traceback.without_prefix(line)
        text = GROUP_MARGIN.sub("", line)
        if self._die_together and not traceback.is_group and (glued := AFTER_CARETS.match(text)):
            text = glued[1] + text[glued.end() :]
        if rule := GROUP_RULE.match(line):
            yield from self._end_member(traceback, rule)
        elif text.startswith(" "):
            traceback.quote(text)
        elif traceback.is_group and (group := GROUP.search(text)):
            traceback.group_size = min(int(group["size"]), MAX_GROUP_SIZE)
        elif CHAINED.match(text):
            traceback.member = ""
        elif traceback.members_left:
            if text != line:  # The lines after a member's exception belong to its message.
                traceback.member = traceback.member or traceback.exception_in(text)
        elif not traceback.is_group and (exception := traceback.exception_in(text)):
            self._open.pop()
            yield from self._report(traceback, exception)

    def _mark_as_fatal(self) -> None:
        """Take the latest traceback for a dead thread's. From now on, a heading alone proves nothing."""
        self._shows_bootstrap = True
        self._unsettled = []
        self._is_chain_end = False
        self._next = None
        for traceback in self._open:
            if traceback.may_be_cause:
                traceback.thread = ""
                traceback.may_be_cause = False
        # Threads that die together can print both first lines before either frame.
        fatal = next((traceback for traceback in reversed(self._open) if not traceback.thread), self._open[-1])
        fatal.thread = self._names.pop() if self._names else NO_NAME

    def _end_member(self, traceback: _Traceback, rule: re.Match[str]) -> Iterator[LoggedException]:
        """Report the member above the rule, and close the traceback after the last member of its outermost group."""
        if traceback.member and not rule["opens"]:
            yield from self._report(traceback, traceback.member)
        traceback.member = ""
        traceback.place = ""
        traceback.place_rank = 0
        if rule["opens"]:
            traceback.members_left.append(traceback.group_size)
        if not traceback.members_left:
            return
        if not rule["closes"]:
            traceback.members_left[-1] -= 1
            return
        traceback.members_left.pop()
        # Python prints only one closing rule for a nested group and the groups whose last member it is.
        while traceback.members_left and traceback.members_left[-1] <= 0:
            traceback.members_left.pop()
        if not traceback.members_left:
            self._open.pop()

    def _report(self, traceback: _Traceback, line: str) -> Iterator[LoggedException]:
        if self._die_together or any(other is not traceback for other in self._open):
            traceback.place = ""  # The frames of overlapping tracebacks may be mixed up.
        exception = traceback.result(line)
        self._is_chain_end = traceback.may_be_cause
        others = [other for other in self._open if other is not traceback]
        if traceback.may_be_cause:
            self._unsettled.append(exception)
        elif self._die_together and self._shows_bootstrap and not (self._names or others):
            self._die_together = False
            traceback.thread = traceback.thread or NO_NAME
            yield traceback.result(line)
        elif not traceback.thread:
            self._has_printed_cause |= bool(self._names and others)
            yield exception
        else:
            may_be_swapped = self._has_printed_cause or not all(other.thread for other in others)
            yield LoggedException(line) if self._die_together and may_be_swapped else exception
