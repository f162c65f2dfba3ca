"""The search for named literals in configuration files, scripts and prose, where a bare word can be a value.

It parses no format, because formats nest: a system config has YAML in a TOML string, and a command has JSON.
"""

import re
from bisect import bisect
from collections.abc import Iterator
from itertools import takewhile

from bench.report.export.literals.values import (
    ABOUT_A_SECRET,
    DEFAULT,
    NAME,
    PLACEHOLDER,
    VAGUE,
    Literal,
    literal_in,
    looks_random,
    secret_name,
)

WINDOW_CHARS = 1000
"""How far from its name a value is looked for."""
BREAK = re.compile(r"[\r\n]")
"""The end of a line. A carriage return stands for an escaped one, which does not count for line numbers."""
COMMENT = re.compile(r"(?:^|\s)(?:#|//|;|--\s|<!--)")
WORD = re.compile(
    r"""(?P<quote>["']{3}|["'])(?P<quoted>(?s:.)*?)(?P=quote)(?!'?\w)"""
    r"""|["']?(?P<bare>(?:\$\([^)\r\n]*\)|\{\{[^}\r\n]*\}\}|\$\{[^}\r\n]*\}|`[^`\r\n]*`|[^\s"']|["'](?=\w))+)"""
)
SIGN = re.compile(r"""["'\]]*[ \t]*(?:[:?+]?=[=>]?|:(?!:)|(?<=\s)(?=\{\s))[ \t]*(?:(?:!!|&)[\w-]+[ \t]+)?""")
NOTHING = re.compile(r"(?:(?P<block>[|>][-+\d]*|<<-?\W?\w+\W?|\\)|[\[{(])?[ \t]*(?:(?<!\S)#.*)?")
"""The rest of a line whose value begins on the next one."""
PAIR = re.compile(r"""["']?(?P<key>[\w.-]+)["']?[ \t]*(?:=|:(?!\S)|(?<=["']):)[ \t]*""")
VALUE_FIELD = re.compile(r"""(?i)(?:</\w+>|[\s"',<>{\]])+(?:value|default|string)["']?\s*[=:>]\s*""")
"""The text between separate fields for a name and its value, as in ``<name>password</name><value>X</value>``."""
ELEMENT_TEXT = re.compile(r"[^<>]*(?<!/)>\s*(?:<!\[CDATA\[(.*?)\]\]>|([^<]+))", re.DOTALL)
VALUE_ATTRIBUTE = re.compile(r"""\svalue\s*=\s*["']([^"']*)""")
VALUE_BEFORE = re.compile(r"""value"\s*:\s*"([^"]*)",\s*"(?:name|key)"\s*:\s*"$""")
NEXT_ARGUMENT = re.compile(r"""(?:["'],\s*|["']?\s*[\r\n]\s*- +|["']?[ \t]+(?:\\[\r\n]\s*)?)(?!["']?-)""")
DIRECTIVE = re.compile(r"[a-z.-]{3,}(?:pass|password|auth|pw)")
"""A name such as "requirepass", which no sentence begins with."""
COMMON_WORDS = {"token", "tokens", "secret", "secrets", "pass", "credentials"}
"""Names that commands have too, as in ``vault token create``."""


def search(text: str, *, is_prose: bool = False) -> Iterator[Literal]:
    """Yield the literals beside a secret's name. In prose, as in any comment, the next word of a sentence is none."""
    text = re.sub(r"\\+([\"'])", r"\1", re.sub(r"(?:\\r)?\\n", "\r", text))
    text = re.sub(r"(?i)\b(api|access|secret|private|license) (key)\b", r"\1_\2", text)
    breaks = [match.start() for match in re.finditer("\n", text)]
    for match in DEFAULT.finditer(text):
        if (name := secret_name(match["name"])) and (value := literal_in(name, match["value"])):
            yield Literal(bisect(breaks, match.start()) + 1, value)
    for match in NAME.finditer(text):
        if name := secret_name(match[0]):
            before = BREAK.split(text[max(0, match.start() - WINDOW_CHARS) : match.start()])[-1]
            after = text[match.end() : match.end() + WINDOW_CHARS]
            is_in_prose = is_prose or bool(COMMENT.search(before))
            for candidate in _values(before, match[0], after, is_in_prose):
                if value := literal_in(name, candidate):
                    yield Literal(bisect(breaks, match.start()) + 1, value)


def _values(before: str, name: str, after: str, is_prose: bool) -> Iterator[str]:
    """Yield the texts that may be the value of `name`. `before` is the start of its line."""
    if before.endswith(("$", "${", "$(", "</")):
        return
    yield from VALUE_BEFORE.findall(before)
    yield _below(before, after)
    sign = SIGN.match(after)
    if field := VALUE_FIELD.match(after):
        rest = after[field.end() :]
        yield rest.partition("</")[0] if ">" in field[0] else _word(rest)
    elif sign:
        yield from _assigned(before, name, sign[0], after[sign.end() :], is_prose)
    elif tag := re.search(r"<[\w:]*$|<\w[^<>]*[\"']$", before):
        yield from VALUE_ATTRIBUTE.findall(tag[0] + after.partition(">")[0])
        if (content := ELEMENT_TEXT.match(after)) and re.search(r"</[\w:.-]+>", after):
            yield content[1] or content[2] or ""
    elif name.startswith("-"):
        if gap := NEXT_ARGUMENT.match(after):
            word = _word(after[gap.end() :])
            yield word if not is_prose or looks_random(word) else ""
    elif re.fullmatch(r"\s*\[+", before) and after.startswith("]"):
        section = takewhile(lambda line: not line.startswith("["), BREAK.split(after)[1:])
        yield from _entries(name, "\n".join(section))
    elif call := re.match(r"""\(\s*(?=["'])|["']?,\s*(?:<<)?(?=["'])""", after):
        is_list = not call[0].startswith("(") and not re.search(r"""[({]\s*["']?$""", before)
        word = _word(after[call.end() :])
        yield word if not is_list or looks_random(word) else ""
    elif after.startswith((" ", "\t")) and not before.endswith("/"):
        yield from _following(before, name, BREAK.split(after)[0], is_prose)


def _below(before: str, after: str) -> str:
    """Return the word below a name that is alone on its line, or that heads a column of comma-separated values."""
    rest, below, *_ = [*BREAK.split(after, maxsplit=2), ""]
    if not re.fullmatch(r"(?:\w+,)*", before.strip()) or not re.fullmatch(r"(?:,\w+)*|[ \t]*[=:]", rest.rstrip()):
        return ""
    cells = below.strip().split(",")
    cell = cells[before.count(",")] if len(cells) == (before + rest).count(",") + 1 else ""
    return cell if looks_random(cell) and not PAIR.match(cell) else ""


def _word(text: str) -> str:
    """Return the first word of the text, without its quotes and without the punctuation that ends a value."""
    match = WORD.match(text)
    if match is None:
        return ""
    if match["quote"]:
        return match["quoted"]
    word = re.split(r"[;,&](?=[\w .-]+=)|,(?=[\"'{\[])|</", match["bare"])[0].rstrip(",;")
    return word if "{" in word or "(" in word else word.rstrip("}])")


def _assigned(before: str, name: str, sign: str, rest: str, is_prose: bool) -> Iterator[str]:
    """Yield the values in `rest`, which follows a name and a sign such as "="."""
    line, *lines = BREAK.split(rest)
    is_first = not re.search(r"\w", before)
    if empty := NOTHING.fullmatch(line):
        is_open = line.startswith(("[", "{", "(", "<<", "\\"))
        indent = len(before) - len(before.lstrip(" \t-"))
        lines = [text for text in lines if text.strip() and (empty["block"] or not text.lstrip().startswith("#"))]
        inner = list(takewhile(lambda text: text[: indent + 1].isspace() or text[indent:].startswith("- "), lines))
        if not inner and lines and (is_open or lines[0].lstrip().startswith('"')):
            inner = lines[:1]
        if empty["block"]:
            yield from inner
        elif not is_prose:
            yield from _entries(name, "\n".join(inner))
    elif bracket := re.match(r"""\[([^\]]*)|\{(\s*["']?[\w.-]+["']?\s*(?:=|: |:["'])[^}]*)""", line):
        yield from _entries(name, (bracket[1] or bracket[2] or "").replace(",", "\n"))
    elif line.startswith(("'", '"')):
        is_end_of_string = line[0] not in sign and before.count(line[0]) % 2 and not re.match(r".'?\w", line)
        yield "" if is_end_of_string else _word(rest)
    elif sign.rstrip() == "=" != sign and not is_first:  # A shell's ``PASSWORD= command``.
        yield _word(line) if looks_random(_word(line)) else ""
    elif is_prose and "=" not in sign:
        is_setting = is_first and len(line.split()) == 1
        yield _word(line) if is_setting or looks_random(_word(line)) else ""
    else:
        yield _word(line)
        # A replacement ends at the first space, but in many formats a value ends with its line.
        is_command = name.isupper() and sign == "="
        if is_first and not (is_prose or is_command) and PLACEHOLDER.match(line):
            further = COMMENT.split(line)[0]
            yield "" if re.search(r"[=:]", further) else further
            yield from lines[:1] if further.endswith("\\") else ()


def _entries(name: str, text: str) -> Iterator[str]:
    """Yield the values of a list or a table that has a secret's name, such as the passwords of several users."""
    for line in text.splitlines() if not VAGUE.fullmatch(name) else ():
        entry = line.lstrip(" \t-")
        pair = PAIR.match(entry)
        if pair is None:
            yield "" if COMMENT.match(entry) else _word(entry)
        elif not ABOUT_A_SECRET.search(re.sub(r"(?<=[a-z])(?=[A-Z])", "_", pair["key"])):
            yield _word(entry[pair.end() :])


def _following(before: str, name: str, line: str, is_prose: bool) -> Iterator[str]:
    """Yield the values among the words after a name, as in ``sentinel auth-pass MASTER X`` or ``PASSWORD 'X'``."""
    arguments = re.split(r"\s(?:#|\|\|?|&&|\d?>|-)", line)[0] if not is_prose else line
    matches = list(WORD.finditer(arguments))
    words = [_word(match[0]) for match in matches]
    is_sql = line.lower().startswith(" for ")  # As in ``SET PASSWORD FOR app = 'X'``.
    for position, (match, word) in enumerate(zip(matches, words, strict=True)):
        is_string = match["quote"] and match[0] == match[0].strip() and not word.startswith(" ")
        is_next = (
            position == 0 or words[position - 1].lower() in ("by", "is") or (words[position - 1] == "=" and is_sql)
        )
        if (position < 3 and looks_random(word.rstrip("."))) or (is_string and is_next):
            yield word if match["quote"] else word.rstrip(".")
    if not words or name.lower() == "identified":
        return
    is_first = not before.strip(" \t\"'#;")
    if is_prose:
        yield words[0] if is_first and len(words) == 1 and DIRECTIVE.fullmatch(name) else ""
    elif is_first or (len(words) <= 2 and name.lower() not in COMMON_WORDS):
        yield words[-1]
