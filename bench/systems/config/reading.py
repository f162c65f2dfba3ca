"""Reading a system config from a TOML file or the command line, with errors that name the key and its line."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec import inspect

from bench import option_name
from bench.core import encodings
from bench.systems.config.extending import with_base
from bench.systems.config.schema import SystemConfig
from bench.systems.config.validation import InlineSystemConfig, ValidatedConfig
from faults.errors import UserError

MAX_FILE_BYTES = 1024 * 1024
"""The size limit of a system config. A larger file was probably passed by mistake."""


def read(file: Path) -> SystemConfig:
    """Load a TOML system config, merged with the one it `extends`. Raises UserError if it is unreadable or invalid."""
    if not file.is_file():
        problem = "not a file" if file.exists() else "not there"
        raise UserError(f"{file} is {problem}; use {option_name('system')} to select another file")
    try:
        with file.open("rb") as stream:
            content = stream.read(MAX_FILE_BYTES + 1)
        if len(content) > MAX_FILE_BYTES:
            raise UserError(f"more than {MAX_FILE_BYTES} bytes, too many for a system config; is it the right file?")
        with _decoding("TOML"):
            keys = msgspec.toml.decode(encodings.decode(content))
            return msgspec.convert(with_base(keys), ValidatedConfig)
    except OSError as error:
        raise UserError(f"{file} cannot be read: {error.strerror}") from error
    except UserError as error:
        # The parser's own message has the line of a syntax error.
        position = file if "invalid TOML" in str(error) else locate(file, str(error))
        raise UserError(f"{position}: {error}") from error


def locate(file: Path, problem: str) -> str:
    """Return "file:line" for a problem such as ``at put.path: ... {kee}``, or only the file if no line matches.

    TOML parsers keep no positions, so this searches for each key in turn, and then for the quoted name.
    """
    with file.open("rb") as stream:
        text = encodings.decode(stream.read(MAX_FILE_BYTES))
    position = None
    for pattern in _patterns_of(problem):
        if match := re.compile(pattern).search(text, position or 0):
            position = match.start()
    if position is None:
        return str(file)
    line = len(text[: position + 1].splitlines())
    return f"{file}:{line}"


def _patterns_of(problem: str) -> list[str]:
    """Return patterns that locate an error in the TOML text: each key in ``at put.path``, then any quoted name."""
    patterns = []
    if location := re.match(r"at ([\w.]+)", problem):
        for key in location[1].split("."):
            at_start_of_line = rf"^[ \t]*\[*(\w+\.)*{key} *[]=.]"
            in_inline_table = rf"[{{,] *{key} *="
            patterns.append(f"(?m){at_start_of_line}|{in_inline_table}")
    quoted = re.search(r"\{[\w.:-]+\}|(?<=[`'])[^`' ]+(?=[`'])", problem)
    if quoted and "Expected" not in problem:  # Such a message quotes a type, which is not in the file.
        outside_comments = rf"(?m)^[^#\n]*(?<!\w){re.escape(quoted[0])}"
        as_key = r" *[]=]" if "unknown field" in problem else ""
        patterns.append(outside_comments + as_key)
    return patterns


def decode_inline(text: str) -> InlineSystemConfig:
    """Decode a command-line system config from JSON. Raises UserError if it is malformed or invalid."""
    with _decoding("JSON"):
        return msgspec.json.decode(text, type=InlineSystemConfig)


@contextlib.contextmanager
def _decoding(form: str) -> Iterator[None]:
    """Turn a syntax or validation error in the block into a UserError. `form` names the format, such as "TOML"."""
    try:
        yield
    except msgspec.ValidationError as error:
        problem, _, location = str(error).partition(" - at `$.")
        location = location.rstrip("`")
        problem += _choices(location, problem)
        raise UserError(f"at {location}: {problem}" if location else problem) from None
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise UserError(f"invalid {form}: {error}") from None


def _choices(location: str, problem: str) -> str:
    """Return advice to append to a validation error, such as the valid keys at `location`, or "" if there is none."""
    if "unknown field `expected`" in problem:
        return "; list the exits, log lines and outages that are by design in expected, above the first [table]"
    if re.fullmatch(r"expected.*\.(exit|outage)", location):
        return '; give a number without quotes, or exit = "hang", or outage = "any"'
    if location in ("each", "separator"):
        return "; for a second list of the nodes, add [lists.NAME] with its own each and separator"
    if location.startswith("options[") and "got `array`" in problem:
        return "; give the option its default here, and list its values in choices"
    kind = _type_at(location)
    if isinstance(kind, inspect.LiteralType):
        return f"; the values are {', '.join(map(repr, kind.values))}"
    if isinstance(kind, inspect.StructType) and problem.startswith(("Object contains", "Expected")):
        return f"; the keys are {', '.join(field.encode_name for field in kind.fields)}"
    return ""


def _type_at(location: str) -> inspect.Type:
    """Return the schema's type at a key path such as ``put.path``. For a union, prefer its struct member."""
    kind = inspect.type_info(SystemConfig)
    for key in re.findall(r"\[\d*|\w+", location):
        if isinstance(kind, inspect.StructType):
            kind = next((field.type for field in kind.fields if field.encode_name == key), inspect.AnyType())
        elif isinstance(kind, inspect.DictType):
            kind = kind.value_type
        elif isinstance(kind, inspect.VarTupleType):
            kind = kind.item_type
        if isinstance(kind, inspect.UnionType):
            kind = next((option for option in kind.types if isinstance(option, inspect.StructType)), kind)
    return kind
