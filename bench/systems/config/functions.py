"""Clients made of a user's plain functions: `connect`, and one with the name of each request.

The bench enforces the timeouts, because many client libraries have none. Each call runs in a thread. After an exception
or a timeout, the connection is closed and the next call opens a new one.
"""

import asyncio
import dis
import inspect
import traceback
from collections.abc import Mapping
from concurrent.futures import Future
from functools import cache
from http.client import InvalidURL
from json import JSONDecodeError
from pathlib import Path
from typing import Any, NamedTuple

from bench.core.errors import UnsupportedError
from bench.core.operations import Outcome, Request, Response
from bench.core.text.phrases import without_middle
from bench.systems.config.threads import in_thread
from bench.workloads.custom import own_workload
from faults import freezes
from faults.errors import UserCodeError, UserError
from faults.links import Address

PROGRAMMING_ERRORS = (NameError, TypeError, AttributeError, ImportError, NotImplementedError)
"""The errors that mean a bug in the client file, and not in the database, if that file itself raises them."""
DATA_ERRORS = (KeyError, IndexError, ZeroDivisionError, OverflowError, UnicodeError, JSONDecodeError, InvalidURL)
"""Errors in handling a key, a value or a response. A bug in the client file causes them, but so may a node's error."""
MOCKS = ("responses.", "requests_mock.", "respx.", "vcr.", "httpretty.", "pytest_socket.", "unittest.mock.")
"""The mocking libraries. An error from one of them comes from the user's test, not from a node."""
MAX_REASON_CHARS = 240
RUN = "run: "
"""The prefix of a `requires` that is a list of commands."""


class CallError(Exception):
    """A function, command or HTTP request of a system config failed or timed out."""

    def __init__(self, reason: str, outcome: Outcome = Outcome.UNKNOWN, *, is_client_error: bool = False) -> None:
        super().__init__(reason)
        self.response = Response(outcome, reason, is_client_error=is_client_error)


class ClientFile:
    """The user's Python file of client functions, such as `connect` and `put`.

    `requires` is the installation advice to show if an import fails. Executes the file, or raises UserError.
    """

    def __init__(self, file: Path, requires: str = "") -> None:
        from bench.core.user_code.loading import execute_file  # Slow to import.

        self.file = file
        try:
            module = execute_file(file)
        except UserCodeError as error:
            cause = error.__cause__ or error
            message = f"{file.parent}/{self.describe(cause)}"
            if isinstance(cause, ModuleNotFoundError):
                message += f"; {_advice_for_module(requires)}"
            raise UserError(message) from None
        self.functions = {
            name: function
            for name, function in inspect.getmembers(module, inspect.isfunction)
            if function.__module__ == module.__name__
        }
        generator_position = self.locate("generator") if "generator" in self.functions else file.name
        self.workload = own_workload(vars(module), generator_position)
        self.parameters = {name: inspect.signature(function).parameters for name, function in self.functions.items()}
        listed = getattr(module, "DEFINITELY_FAILED", ())
        self.definitely_failed = listed if isinstance(listed, tuple) else (listed,)
        if not all(map(inspect.isclass, self.definitely_failed)):
            raise UserError(f"{file}: DEFINITELY_FAILED is not a tuple of classes; write it as (SomeError, OtherError)")

    def ignores_argument(self, function: str, position: int) -> bool:
        """Return whether the function's code never uses the argument at this position, counted from 0."""
        code = self.functions[function].__code__
        if position >= code.co_argcount:  # It is among `*arguments`.
            return False
        name = code.co_varnames[position]
        for instruction in dis.get_instructions(code):
            # Since Python 3.13, one instruction can load two variables.
            names = instruction.argval if isinstance(instruction.argval, tuple) else (instruction.argval,)
            if instruction.opcode in (*dis.haslocal, *dis.hasfree) and name in names:
                return False
        return True

    def locate(self, function: str) -> str:
        return f"{self.file.name}:{self.functions[function].__code__.co_firstlineno}"

    def describe(self, error: BaseException, function: str = "") -> str:
        """Format `error` as "client.py:12: KeyError: ...". If no frame is in the file, use the line of `function`."""
        frames = traceback.walk_tb(error.__traceback__)  # `extract_tb` would read the sources for each failed request.
        lines = [line for frame, line in frames if frame.f_code.co_filename == str(self.file)]
        if lines:
            where = f"{self.file.name}:{lines[-1]}"
        elif function:
            where = self.locate(function)
        else:
            where = self.file.name
        one_line = " ".join(f"{where}: {type(error).__name__}: {error}".split())
        return without_middle(one_line.rstrip(":"), MAX_REASON_CHARS)

    def is_bug(self, error: BaseException) -> bool:
        """Return whether `error` is surely a bug in user code, such as a NameError in this file or a mock's error."""
        frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
        modules = (frame.f_globals.get("__name__", "") for frame in frames)
        if any(f"{module}.".startswith(MOCKS) for module in modules):
            return True
        if "NoneType" in str(error):  # A node in a transient state may return no row or document.
            return False
        raised_in = frames[-1].f_code.co_filename
        return isinstance(error, PROGRAMMING_ERRORS) and raised_in in (str(self.file), __file__)

    def may_be_bug(self, error: BaseException) -> bool:
        """Return whether the exception looks like a programming or parsing error rather than a node's refusal."""
        if type(error) is ValueError:
            return not self._raises_on_purpose(error)
        return isinstance(error, PROGRAMMING_ERRORS + DATA_ERRORS)

    def is_definite(self, error: BaseException) -> bool:
        """Return whether the exception is in `definitely_failed`, which proves that the request had no effect.

        A built-in exception that may be a client bug counts only if its exact class is listed.
        """
        if type(error) in self.definitely_failed:
            return True
        is_built_in = type(error).__module__ in ("builtins", JSONDecodeError.__module__)
        return isinstance(error, self.definitely_failed) and not (is_built_in and self.may_be_bug(error))

    def _raises_on_purpose(self, error: BaseException) -> bool:
        entry = error.__traceback__
        while entry and entry.tb_next:
            entry = entry.tb_next
        if entry is None or entry.tb_frame.f_code.co_filename != str(self.file):
            return False
        return dis.opname[entry.tb_frame.f_code.co_code[entry.tb_lasti]] == "RAISE_VARARGS"


def _advice_for_module(requires: str) -> str:
    """Return advice for a missing Python module: the pip commands in the install hint `requires`, or the whole hint."""
    steps = requires.removeprefix(RUN).split("; ")
    pip_steps = "; ".join(step for step in steps if "pip install" in step)
    if pip_steps and requires.startswith(RUN):
        return f"{RUN}{pip_steps}"
    return requires or "install it with pip"


class _Returned(NamedTuple):
    """The result of a client function."""

    value: Any
    is_late: bool
    """Whether it took longer than its timeout. If it held the GIL, the waiting thread could not notice that."""


class FunctionConnection:
    """A `Connection` that sends requests by calling the user's client functions.

    `fields` are the node's template fields.
    """

    def __init__(self, client: ClientFile, address: Address, fields: Mapping[str, str], timeout_s: float) -> None:
        self._client = client
        self._address = address
        self._fields = fields
        self._timeout_s = timeout_s
        self._connected: Future[_Returned] | None = None
        self._connection: Any = None
        """The result of `_connected`, which takes a lock to read."""

    def call(self, request: Request) -> Response:
        """Send the request with its client function, such as `put`. Returns failures; raises UserError for a bug."""
        client = self._client
        function = request.function
        if function not in client.functions:
            raise UnsupportedError(f"{client.file.name} has no function {function}, for {request.describe()}")
        try:
            result = self.invoke(function, *request.client_arguments())
        except CallError as error:
            return error.response
        finally:
            if getattr(request, "then", "") == "disconnect":
                self.close()
        try:
            return result if isinstance(result, Response) else request.response_to(result, client.functions)
        except ValueError as error:
            raise UserError(f"{client.locate(function)}: {function} returned {result!r:.40}; return {error}") from None

    def invoke(self, function: str, *arguments: object) -> Any:
        """Return `function(connection, *arguments)`. Raises CallError if it fails or times out, UserError for a bug."""
        connection = self.open() if self._connection is None else self._connection
        call = self._start(function, connection, *arguments)
        return self._result(function, call, Outcome.UNKNOWN)

    def open(self) -> Any:
        """Return the connection from the user's `connect`, opened on demand. Raises CallError (UserError for a bug)."""
        self._connected = self._connected or self._start("connect", *self._address, self._timeout_s)
        self._connection = self._result("connect", self._connected, Outcome.FAILED)
        return self._connection

    def _start(self, name: str, *arguments: object) -> Future[_Returned]:
        function = self._client.functions[name]
        extra = {"fields": self._fields} if "fields" in self._client.parameters[name] else {}

        def call() -> _Returned:
            began = freezes.read()
            value = _awaited(function(*arguments, **extra))
            return _Returned(value, freezes.has_overrun(began, self._timeout_s))

        return in_thread(call)

    def _result(self, function: str, call: Future[_Returned], outcome: Outcome) -> Any:
        """Return the result of a client function's `call`, or raise CallError (UserError for a bug in the function).

        The CallError has `outcome`, unless the exception proves that the request failed.
        """
        client = self._client
        try:
            error = freezes.retry_after_freeze(lambda: call.exception(self._timeout_s))
            is_late = error is None and call.result().is_late
        except TimeoutError:
            is_late = True
        if is_late:
            self.close()
            reason = f"{client.locate(function)}: {function} timed out after {self._timeout_s:g} s"
            raise CallError(reason, outcome)
        if error is None:
            return call.result().value
        reason = client.describe(error, function)
        if client.is_definite(error) and function != "connect":
            raise CallError(reason, Outcome.FAILED)
        self.close()
        if client.is_bug(error):
            raise UserError(reason)
        raise CallError(reason, outcome, is_client_error=client.may_be_bug(error)) from error

    def close(self) -> None:
        """Close the library's connection in a thread, because closing a broken connection often hangs or fails."""
        self._connection = None
        connected, self._connected = self._connected, None
        if connected is not None:
            in_thread(lambda: self._close(connected.result().value))

    def _close(self, connection: object) -> None:
        if "close" in self._client.functions:
            self._start("close", connection)
            return
        for method in ("stop", "close"):
            if hasattr(type(connection), method):
                _awaited(getattr(connection, method)())


def _awaited(result: object) -> object:
    if inspect.iscoroutine(result):
        return asyncio.run_coroutine_threadsafe(result, _event_loop()).result()
    return result


@cache
def _event_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    in_thread(loop.run_forever)
    return loop
