"""The search of a file for literals beside a secret's name, which decides whether an export leaves the file out.

A replacement must know exactly where a secret begins and ends, so `bench.core.secrets` reads only a few forms. This
search needs only a suspicion, and a false one costs a file, not a secret. So it accepts any separator, and looks for
reasons why a value is harmless: it is a placeholder, a reference, a switch or, in a program, an expression.

`values` classifies names and values, `programs` searches source code, and `settings` searches any other text.
"""

import re
from collections.abc import Iterator

from bench.core import encodings
from bench.report.export.literals import programs, settings
from bench.report.export.literals.values import Literal

PROSE_SUFFIXES = {".md", ".rst"}
EXECUTABLES = (b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe")
"""The first bytes of compiled programs. Their texts are stored end to end, so any word may follow a name."""
PRINTABLE = re.compile(r"[ -~]{12,}")


def named_literals(content: bytes, suffix: str) -> Iterator[Literal]:
    """Yield each literal that may be a secret, in the content of a file with this suffix, such as ".py"."""
    if content.startswith(EXECUTABLES):
        return
    text = re.sub(r"\r\n?", "\n", encodings.decode(content))
    if "\0" in text:
        yield from settings.search("\r".join(PRINTABLE.findall(text)), is_prose=True)
    elif suffix.lower() in programs.SUFFIXES:
        yield from programs.search(text, suffix.lower())
    else:
        yield from settings.search(text, is_prose=suffix.lower() in PROSE_SUFFIXES)
