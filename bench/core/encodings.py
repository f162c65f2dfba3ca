"""Decoding of text files whose encoding is unknown."""

import json


def decode(content: bytes) -> str:
    """Decode UTF-8, UTF-16 or UTF-32, with or without a byte order mark, and anything else as Latin-1.

    Unlike replacement characters, Latin-1 keeps different values different.
    """
    try:
        return content.decode(json.detect_encoding(content))
    except UnicodeDecodeError:
        return content.decode("latin-1")
