"""The search for named literals in source code, where a bare word is an expression, as in ``token = next(tokens)``."""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from bench.report.export.literals import settings
from bench.report.export.literals.values import NAME, Literal, literal_in, secret_name

HASH_COMMENTS = {".py", ".rb", ".ex", ".exs"}
SUFFIXES = HASH_COMMENTS | {".go", ".js", ".mjs", ".cjs", ".ts", ".java", ".kt", ".scala", ".rs", ".lua", ".cs"}
SUFFIXES |= {".c", ".cc", ".cpp", ".h", ".hpp"}
STRING = r'''[bBfFrRuU]{0,2}(?P<quote>"""|\'\'\'|`)(?P<long>(?s:\\.|[^\\])*?)(?P=quote)'''
STRING += r"""|[bBfFrRuU]{0,2}(?P<mark>["'])(?P<short>(?:\\.|\\\n|[^\\\n])*?)(?P=mark)"""
CODE = r"(?P<word>\w+)|:=|[=!]==?|=>|\|\||&&|\?\?|::|[^ \t]"
MAX_TOKENS = 100
"""How far from its name a value is looked for."""
BINDS = re.compile(
    r"(?:[\])] )*(?:=|:=|=>|[=!]==?|\|\||\?\?|or) |: |\( |\. (?:equals|eq|Equal)\w* \( |\) \. \w*[oO]r\w* \( "
    r"""|(?:\[ (?:\w+ )?\] )?(?:\w+ )?= |(?=")"""
)
"""The tokens, joined by spaces and with ``"`` for a string, that bind a name to the expression after them."""
BLOCK_HEAD = re.compile(r"\b(?:if|elif|while|for|with|case|class) [^\n{(]*$|- > $")
"""The tokens before a name whose colon opens a block, as in ``if token:``."""
LOOKUP = re.compile(
    r"(?i)^(?:get|read|load|open|find|fetch|lookup|pop|var|require|prompt|input|path|ask)|env|split|partition|strip"
    r"|trim|join|with$|match|search|compile|replace|^(?:en|de)code$|header|param"
)
"""Functions whose first argument says where a value is, or how it is written."""
CONTINUES = {"=", ":=", "=>", "+", "\\", "||", "??", "or", "?", ","}
"""The tokens that carry an expression over a line break."""


class Token(NamedTuple):
    line: int
    code: str
    """Its text, or ``"`` for a string."""
    text: str = ""
    """The content of a string."""


def search(text: str, suffix: str) -> Iterator[Literal]:
    """Yield the strings that the code binds to a secret's name, and the named literals within strings and comments."""
    comment = "#.*" if suffix in HASH_COMMENTS else "--.*" if suffix == ".lua" else r"//.*|/\*(?s:.*?)\*/"
    tokens = []
    line = 1
    for match in re.finditer(f"(?P<comment>{comment})|{STRING}|{CODE}", text):
        content = match["comment"] or match["long"] or match["short"] or ""
        for literal in settings.search(content, is_prose=True) if content else ():
            yield Literal(line + literal.line - 1, literal.value)
        if not match["comment"]:
            tokens.append(Token(line, '"', content) if match["quote"] or match["mark"] else Token(line, match[0]))
        line += match[0].count("\n")
    for position, token in enumerate(tokens):
        written = token.text or token.code
        if NAME.fullmatch(written) and (name := secret_name(written)):
            before = tokens[max(0, position - MAX_TOKENS) : position]
            for candidate in _values(before, token, tokens[position + 1 : position + MAX_TOKENS]):
                if value := literal_in(name, candidate):
                    yield Literal(token.line, value)


def _shape(tokens: Sequence[Token]) -> str:
    return "".join(f"{token.code} " for token in tokens)


def _values(before: Sequence[Token], name: Token, after: Sequence[Token]) -> Iterator[str]:
    """Yield the strings and numbers that may be the value of `name`, which is a variable, a function or a key."""
    head = _shape(before)
    shape = _shape(after)
    if reverse := re.search(r'" (?:[=!]==? |\. equals \( )$', head):
        yield before[-reverse[0].count(" ")].text
    if (number := re.match(r"(?:=|:=|:) (\d{4,}) ", shape)) and "pass" in (name.text or name.code).lower():
        yield number[1]
    if name.text:  # As in ``get("PASSWORD", "X")`` or ``add_argument("--password", default="X")``.
        argument = re.match(r'(?:, (?:\n )*|[^()]*? default = )" (?!: )', shape)
        callee = re.search(r"(\w+) \( $", head)
        is_default = callee and LOOKUP.search(callee[1])
        if argument and (not _is_name(value := after[argument[0].count(" ") - 1].text) or is_default):
            yield value
    elif head.endswith("( & ") and (flag := re.match(r', " , " ', shape)):  # Go's ``flag.StringVar(&password, ...)``.
        yield after[flag[0].count(" ") - 1].text
    is_target = re.search(r"(?:^|\n )(?:\w+ , )*(?:(?:var|let|const) )?$", head)
    sign = (
        re.match(r"\( (?:self )?\) [^=()\"\n]*(?:\n )?return ", shape)
        or (is_target and re.match(r"(?:, \w+ )+:?= ", shape))
        or BINDS.match(shape)
    )
    opens_block = shape.startswith(": ") and BLOCK_HEAD.search(head)
    is_keyword = name.code == "pass" and shape.startswith('"')
    if not sign or opens_block or is_keyword:
        return
    if sign[0] == "( ":
        yield from _strings([name, *after], name.code)
    else:
        yield from _strings(after[sign[0].count(" ") :], "")


def _is_name(text: str) -> bool:
    """Return whether a string names something, such as an option or a secret's variable, and so is no value."""
    return text.startswith("-") or bool(re.fullmatch(r"[A-Z_.-]+", text) and secret_name(text))


def _strings(tokens: Sequence[Token], setter: str) -> Iterator[str]:
    """Yield the strings that the expression at the start of `tokens` may evaluate to, or pass to the call of `setter`.

    A string outside any call counts. So does an argument, as in ``[]byte("X")``, unless it is the key of a lookup, as
    in ``os.environ["X"]``, or reads like a message or a constant, as in ``call("POST")``.
    """
    callees: list[str] = []
    """For each open bracket, the function that it calls, "get" for a subscript, or "" for a group or a list."""
    previous = "="
    for token, following in zip(tokens, (*tokens[1:], Token(0, "\n")), strict=False):
        code = token.code
        follows_operand = previous in (")", "]") or (previous.isidentifier() and previous not in ("or", "else"))
        if code == "\n":
            if callees or previous in CONTINUES or following.code in ("+", "||", "??", ".", "?", ":"):
                continue
            return
        if code == "{" and not callees and (follows_operand or previous == '"') and following.code != '"':
            return  # A block.
        if code in ("(", "[", "{"):
            callees.append({"(": previous, "[": "get", "{": ""}[code] if follows_operand else "")
        elif code in (")", "]", "}"):
            if not callees or (setter and len(callees) == 1):
                return
            callees.pop()
        elif not callees and (code in (";", "and", "&&") or (code == "," and following.code != '"')):
            return
        elif code == '"':
            callee = callees[-1] if callees else ""
            is_key = following.code == ":" and previous in ("{", ",")
            is_compared = previous in ("==", "!=", "===", "!==")
            is_looked_up = LOOKUP.search(callee) and previous in ("(", "[")
            is_default = LOOKUP.search(callee) or callee == setter
            is_label = callee and (_is_name(token.text) or (not is_default and re.search(r"\s|^[A-Z_]+$", token.text)))
            if not (is_key or is_compared or is_looked_up or is_label):
                yield token.text
        previous = code
