"""Guards for uses of other projects' private APIs.

Each use names the version it was written for, and a unit test checks it against the installed version.
"""

import contextlib
from collections.abc import Iterator
from typing import Any


@contextlib.contextmanager
def written_for(version: str) -> Iterator[None]:
    """Guard a use of a library's private API: an AttributeError becomes an ImportError that asks for `version`."""
    try:
        yield
    except AttributeError as error:
        raise ImportError(
            f"{error}: this was written for {version}; install that version, or update this code"
        ) from error


def replace(module: Any, name: str, replacement: object, *, version: str) -> None:
    """Replace an existing attribute of `module`. Raises ImportError if it is missing."""
    with written_for(version):
        getattr(module, name)
    setattr(module, name, replacement)
