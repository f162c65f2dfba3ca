"""The documentation's examples that need a running cluster."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from bench.live.waiting import wait_until
from tests.docs import commands, missing_lines, pages_with
from tests.integration.test_commands import terminal_in, with_cluster


@pytest.mark.parametrize("page", pages_with("live"))
def test_examples_print_what_is_shown(page: str, tmp_path: Path, toxiproxy: Path) -> None:
    def prints(arguments: list[str], shown: list[str]) -> bool:
        return not missing_lines(shown, terminal.run(*arguments).stdout)

    with terminal_in(tmp_path, toxiproxy) as terminal:
        with_cluster(terminal)
        for arguments, shown in commands(page, "live"):
            if arguments[0] in ("status", "get"):  # The example shows the state after an election.
                wait_until(partial(prints, arguments, shown), f"{arguments} prints {shown}")
            else:
                assert missing_lines(shown, terminal.run(*arguments).stdout) == []
