"""The rule for when a command from another terminal may change a test's cluster."""

import contextlib
from collections.abc import Iterator

from faults import locks
from faults.errors import UserError


class OutsideChanges:
    """A gate for the faults and requests that do not come from the test. Only the test's thread opens and closes it.

    The bench closes it while it heals and checks the cluster, where a new fault would look like a failed recovery.
    """

    def __init__(self) -> None:
        self._is_open = True
        self._changing = locks.Lock()

    @contextlib.contextmanager
    def admitted(self) -> Iterator[None]:
        """Keep the gate from closing while the block changes the cluster. Raises UserError if it is closed."""
        with self._changing:
            if not self._is_open:
                raise UserError("cannot change the cluster: the bench is healing or checking it, or its test has ended")
            yield

    def allow(self) -> None:
        self._is_open = True

    def refuse(self) -> None:
        """Refuse further changes, and wait for the one in progress."""
        self._is_open = False
        with self._changing:
            pass

    @contextlib.contextmanager
    def refused(self) -> Iterator[None]:
        """Refuse changes during the block."""
        was_open = self._is_open
        self.refuse()
        try:
            yield
        finally:
            self._is_open = was_open
