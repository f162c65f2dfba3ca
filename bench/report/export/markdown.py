"""A run's texts as literal Markdown (CommonMark, with GitHub's extensions).

A backslash does not stop GitHub from making a mention, a link or an emoji of a word. A code span does.
"""

import re

MARKUP = re.compile(r"[\\`*<>\[\]&~|$@#]|(?<![^\W_])_|_(?![^\W_])|://|www\.|:[\w+-]+:|\bGH-\d")
"""Underscores within a word are no markup."""
WORD = re.compile(r"""'(?:[^'\\]|\\.){0,500}'[,;:]?(?!\S)|\S+""")
"""A word, or a value in quotes."""
BLOCK_START = re.compile(r"[-+=]+|\d+[.)]")


def inline(text: object) -> str:
    """Return the text for one line of a paragraph, a list or a heading. Words that could be markup become code."""
    first, space, rest = " ".join(str(text).split()).partition(" ")
    if BLOCK_START.fullmatch(first):
        return f"{code(first)}{space}{WORD.sub(_literal, rest)}"
    return WORD.sub(_literal, f"{first}{space}{rest}")


def _literal(word: re.Match[str]) -> str:
    if not MARKUP.search(word[0]):
        return word[0]
    bare = word[0].rstrip(",;")
    return code(bare) + word[0].removeprefix(bare)


def code(text: object) -> str:
    """Return the text as a code span."""
    line = " ".join(str(text).splitlines())
    ticks = "`" * (_longest_run(line) + 1)
    padding = " " if line != line.strip("` ") or not line else ""
    return f"{ticks}{padding}{line}{padding}{ticks}"


def fenced(text: str, language: str = "text") -> str:
    """Return the text as a code block, whose fence is longer than any that the text has."""
    fence = "`" * max(3, _longest_run(text) + 1)
    return f"{fence}{language}\n{text}\n{fence}"


def _longest_run(text: str) -> int:
    return max(map(len, re.findall("`+", text)), default=0)
