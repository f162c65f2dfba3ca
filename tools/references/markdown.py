"""Pieces of Markdown, and the conversion of docstrings. A *block* is a paragraph, a heading, a list or a table."""

import re
import textwrap
from collections.abc import Iterable, Sequence

WIDTH = 120
NO_BREAK = "\N{NO-BREAK SPACE}"
CODE_SPAN = re.compile(r"(`[^`]+`)")
SECTIONS = {"Args:": "Arguments:", "Attributes:": "Attributes:", "Raises:": "Raises:"}
"""The headings of a docstring below which each entry is ``name: text``, and their words on a page."""


def join(blocks: Iterable[str]) -> str:
    return "\n\n".join(block for block in blocks if block)


def anchor(heading: str) -> str:
    """Return the anchor that GitHub and the site give to a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def wrap(text: str, indent: str = "") -> str:
    """Return the text as one paragraph. `indent` begins each line but the first."""
    words = " ".join(text.split())
    glued = CODE_SPAN.sub(lambda span: span[0].replace(" ", NO_BREAK), words)
    lines = textwrap.fill(glued, WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    return lines.replace(NO_BREAK, " ")


def escape(text: str) -> str:
    """Return plain text as Markdown. Code spans stay, and an option such as --seeds becomes one."""
    parts = CODE_SPAN.split(text.replace("``", "`"))
    for number in range(0, len(parts), 2):
        plain = re.sub(r"([*<])", r"\\\1", parts[number])
        parts[number] = re.sub(r"(?<![\w-])--[a-z][a-z-]*", r"`\g<0>`", plain)
    return "".join(parts)


def bullets(items: Iterable[str]) -> str:
    return "\n".join(wrap(f"- {item}", indent="  ") for item in items)


def code(text: str, language: str) -> str:
    return f"```{language}\n{text}\n```"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    def line(cells: Sequence[str]) -> str:
        return "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"

    return "\n".join([line(header), "|---" * len(header) + "|", *map(line, rows)])


def from_docstring(docstring: str) -> str:
    """Return a dedented docstring as Markdown: its paragraphs, lists, examples and Google-style sections."""
    # An indented example stays in the block of the paragraph before it, with all its empty lines.
    blocks = re.split(r"\n\n(?=\S)", docstring.strip())
    return join(map(_convert_block, blocks))


def summary(docstring: str) -> str:
    """Return the first paragraph of a docstring as Markdown."""
    return from_docstring(docstring.partition("\n\n")[0])


def _convert_block(block: str) -> str:
    text, _, example = block.partition("\n\n")
    heading, _, entries = text.partition("\n")
    if heading in SECTIONS:
        items = re.split(r"\n(?=\S)", textwrap.dedent(entries))
        named = [re.sub(r"^(\w+):", r"`\1`:", item) for item in items]
        return join([SECTIONS[heading], bullets(map(_inline, named))])
    if text.startswith("* "):
        return bullets(map(_inline, text.removeprefix("* ").split("\n* ")))
    if statement := re.fullmatch(r"Example: ``(.*)``", text):
        body = " ..." if statement[1].endswith(":") else ""
        return code(statement[1] + body, "python")
    if text.rstrip(":") == "Example":
        return code(textwrap.dedent(example), "python")
    paragraph = wrap(_inline(text).replace("::", ":") if example else _inline(text))
    if not example:
        return paragraph
    return join([paragraph, code(textwrap.dedent(example), "python")])


def _inline(text: str) -> str:
    return text.replace("``", "`")
