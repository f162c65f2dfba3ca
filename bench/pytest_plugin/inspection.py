"""Access to the live clusters of running tests from another terminal."""

import contextlib
from collections.abc import Iterator

import pytest

from bench import PROGRAM
from bench.backends.live.backend import LiveCluster
from bench.control.on_demand import serving_on_demand
from faults.errors import printable


class Inspection:
    """The access to the cluster of a test, or to the shared cluster of a module."""

    def __init__(self, owner: pytest.Item | pytest.Module) -> None:
        self._config = owner.config
        self.test = owner.nodeid
        """The test that `status` names."""

    @contextlib.contextmanager
    def serving(self, cluster: LiveCluster) -> Iterator[None]:
        """Let commands reach the cluster during the block."""
        if PROMPT_HINT not in self._config.stash:
            self._config.stash[PROMPT_HINT] = PromptHint()
            self._config.pluginmanager.register(self._config.stash[PROMPT_HINT])
        names = self._config.stash[PROMPT_HINT].names
        with serving_on_demand(cluster, lambda: printable(self.test)) as name, contextlib.ExitStack() as exits:
            if name:
                names.append(name)
                exits.callback(names.remove, name)
            yield


class PromptHint:
    """A plugin that prints, before a prompt of pdb, the command that reaches each running cluster."""

    def __init__(self) -> None:
        self.names: list[str] = []

    def pytest_enter_pdb(self, config: pytest.Config) -> None:
        if self.names and config.pluginmanager.has_plugin("terminalreporter"):
            writer = config.get_terminal_writer()
            writer.line()
            for name in self.names:
                writer.line(f"the cluster is running; from another terminal: {PROGRAM} status --name {name}")


PROMPT_HINT = pytest.StashKey[PromptHint]()
