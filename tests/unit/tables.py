"""Support for tables that are too large to make each row a test of its own."""

from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def naming(*row: object) -> Iterator[None]:
    """Add the row to the report of a failure in the block."""
    try:
        yield
    except BaseException as error:  # The failures of `pytest.raises` are no `Exception`.
        error.add_note(f"in the case: {', '.join(map(str, row))}")
        raise
