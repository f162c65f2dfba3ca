"""The names that announce a secret, and the values that can be one."""

import re
from functools import lru_cache
from typing import NamedTuple

from bench.core import secrets

NAME = re.compile(r"(?<![\w.-])[\w.-]{2,100}(?![\w.-])")
PASSWORD = re.compile(r"(?i)(?:(?:^|[_.-]|root|bind)(?:pwd?|psk)|passcode|setcookie|^identified)$")
"""Names of passwords that `bench.core.secrets` does not replace, because they also have other meanings."""
VAGUE = re.compile(r"(?i)-*(?:auth|authorization|cookie|creds)")
"""Names whose value is usually a method or a mode, as in ``--auth peer``."""
ABOUT_A_SECRET = re.compile(
    r"(?i)(?:^|[_.-])(?:file|path|dir|url|uri|endpoint|header|field|prefix|pattern|env|var|ref|method|mode|type|name"
    r"|user|username|policy|provider|algorithm|ttl|timeout|interval|length|size|count|error|enabled|required)s?$"
)
"""Names such as TOKEN_HEADER or password_policy, whose value describes a secret."""
DEFAULT = re.compile(r"\$\{(?P<name>[\w.]+)(?::?[-=]|:(?![?+\d]))(?P<value>[^{}\n]*)\}")
"""A variable with a default, as a shell or Spring writes it."""
ECHOED = re.compile(r"(?:\$\(|`)(?:echo|printf)(?: -\w+| ['\"]?%s['\"]?)* (?P<value>[^|)`]*)[^)`]*[)`]")
"""A command whose output comes from its own argument, as in ``$(echo X | base64 -d)``."""
REFERENCE = re.compile(
    r"\$\{[^{}]*\}?|\$\([^)]*\)?|\$(?:[A-Z_][A-Z\d_]*|[a-z_]+|\d)\b|\{\{[^{}\"']*(?:\}\}|$)|\{[\w.:!\[\]()'-]*\}"
    r"|^`.*|%\(\w+\)s|%\w+%|%[sdvqr]\b|^<[a-z_ -]+>$"
)
"""A variable, a command's output, or a field of a template."""
PLACEHOLDER = re.compile(rf"{secrets.REDACTED}(?:-\d+_?)?")
HARMLESS = re.compile(r"(?i)bearer|basic|nil|undefined|(?:en|dis)abled|required|base64|utf-?8|md5|(?:scram-)?sha-?\d+")
PATH = re.compile(r"(?:~|\.{0,2}|/FOLDER-\d+)(?:/[a-z\d_.-]+)+/?|[a-z_/-]+\.(?:txt|pem|key|json|ya?ml|conf|env)")


class Literal(NamedTuple):
    """A value that stands beside a secret's name."""

    line: int
    value: str


@lru_cache(maxsize=4096)
def secret_name(name: str) -> str:
    """Return a name such as "dbPasswords2" as `secrets.is_secret` expects it, or "" if it announces no secret."""
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).rstrip("0123456789_.-")
    if ABOUT_A_SECRET.search(words):
        return ""
    if PASSWORD.search(words):
        return "password"
    if VAGUE.fullmatch(words):
        return words
    any_value = "x" * secrets.KEY_CHARS
    forms = (words.removesuffix("s").removesuffix("S"), words, name)
    return next((form for form in forms if secrets.is_secret(form, any_value)), "")


def literal_in(name: str, value: str) -> str:
    """Return the part of a value that may be the secret of the `secret_name` `name`, or "" if it has none."""
    while DEFAULT.search(value):  # A default may have a default.
        value = DEFAULT.sub(r"\g<value>", value)
    value = ECHOED.sub(r"\g<value>", value)
    parts = REFERENCE.sub("\0", PLACEHOLDER.sub("\0", value)).split("\0")
    longest = max((part.strip(" \t\r\n\"'") for part in parts), key=len)
    longest = re.sub(r"(?i)^(?:bearer|basic) +", "", longest)
    is_known = secrets.WELL_KNOWN.fullmatch(longest) or HARMLESS.fullmatch(longest) or PATH.fullmatch(longest)
    if is_known or not re.search(r"[^\W_]", longest):
        return ""
    if VAGUE.fullmatch(name):
        return longest if looks_random(longest) else ""
    is_named = re.search(secrets.SECRET_WORD, name, re.IGNORECASE)
    if not is_named and re.fullmatch(r"[a-z_/:. -]+|.*\s.*", longest):
        return ""  # A name such as LOCK_KEY, with a key of the store.
    is_enough = secrets.is_secret(name, longest) or (is_named and looks_random(longest))
    return longest if is_enough else ""


def looks_random(word: str) -> bool:
    """Return whether a word differs from those of a sentence, as "hunter2" and "notForYou" do."""
    return bool(re.fullmatch(r"\S{6,}", word) and re.search(r"[A-Za-z]\W?\d|\d[A-Za-z]{2}|[a-z][A-Z].*[A-Z]", word))
