"""Removes local paths and some common forms of secrets from exported text. Other secrets remain."""

import os
import re
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from bench.runs.manifest import ROOT

MIN_SECRET_CHARS = 8
"""Shorter values stay, because replacing one such as "true" would garble the text."""
SECRET = "(?i:token|password|passwd|secret|api[_-]?key|unseal key)"
QUOTE = r"""(?:\\*(?:["']|&#3[49];))?"""
LABEL = rf"{SECRET}{QUOTE}(?:=|: ?| = ){QUOTE}|--[\w-]*{SECRET} |Bearer "
VALUE_CHAR = r"""(?:(?!&#3[49];)[^\s"'\\<])"""
"""Any character that does not end a value in plain text, JSON or HTML."""
LABELLED_SECRET = rf"({LABEL}){VALUE_CHAR}{{{MIN_SECRET_CHARS},}}(?<![,;)\]}}])"
BASIC_CREDENTIALS = r"(?i)(authorization.{1,16}?basic )[\w+/=]+"
URL_PASSWORD = rf"(://[^\s/:]*:)(?!\d+[,;])(?:(?!/){VALUE_CHAR})+(?=@)"
"""A password in a URL. It does not match a port in a list of peers, such as ``n1@http://host:7001,n2@...``."""
CREDENTIALS = (URL_PASSWORD, BASIC_CREDENTIALS)
PATH_START = r"(?:(?<![\w.~}])|(?<=\\[nt]))"
"""A position where an absolute path can begin: not within a URL or relative path, but after an escaped newline."""


def has_credentials(text: str) -> bool:
    return any(re.search(pattern, text) for pattern in CREDENTIALS)


def redact_source(text: str, folders: Mapping[Path, str]) -> str:
    """Replace local folders and secret environment values with placeholders, changing no other code.

    `folders` maps further paths to their placeholders.
    """
    names = {Path.home(): "~", Path(tempfile.gettempdir()): "TMP", ROOT: "BENCH", **folders}
    if sys.prefix != sys.base_prefix:
        names[Path(sys.prefix)] = "VENV"
    for folder in sorted(names.keys() - {Path("/")}, reverse=True):
        text = re.sub(rf"{PATH_START}{re.escape(str(folder))}(?![\w-])", names[folder], text)
    for name, value in os.environ.items():
        if re.search(SECRET, name) and len(value) >= MIN_SECRET_CHARS:
            text = text.replace(value, "REDACTED")
    return text


def redact(text: str, folders: Mapping[Path, str]) -> str:
    """Remove recognized secrets and absolute paths from `text`. `folders` maps paths to their placeholders."""
    roots = "|".join(re.escape(folder.name) for folder in Path("/").iterdir())
    text = redact_source(text, folders)
    text = re.sub(rf"{PATH_START}/(?:Users|{roots})/(?:[\w.@+-]+/)*", ".../", text)
    for secret in (*CREDENTIALS, LABELLED_SECRET):
        text = re.sub(secret, r"\1REDACTED", text)
    return text
