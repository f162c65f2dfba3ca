from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium.webdriver import Chrome

from bench.live.ports import Ports
from bench.monitoring.prometheus import find_prometheus
from faults import syscalls
from faults.errors import UserError
from faults.toxiproxy import find_server
from tests.integration.browser import started, tab_of
from tests.integration.shell import Shell


@pytest.fixture(scope="session")
def toxiproxy() -> Path:
    """The real toxiproxy-server; got once, whichever worker asks first."""
    return find_server(lambda step: print(step, flush=True))


@pytest.fixture(scope="session")
def prometheus() -> Path:
    """A real one."""
    try:
        return find_prometheus()
    except UserError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="session")
def promtool() -> str:
    """What comes with Prometheus to check its files."""
    found = shutil.which("promtool")
    if found is None:
        pytest.skip("there is no promtool on PATH; Debian has it with prometheus")
    return found


@pytest.fixture
def interceptor() -> None:
    """Skips what cannot be done here without one."""
    reason = syscalls.available()
    if reason is not None:
        pytest.skip(reason)


@pytest.fixture
def ports() -> Iterator[Ports]:
    """Ports that nobody else on the machine takes while the test lasts, as the bench has them.

    A port that was merely free a moment ago may be the near end of somebody's connection by now.
    """
    found = Ports()
    yield found
    found.close()


@pytest.fixture
def shell(tmp_path: Path, ports: Ports) -> Iterator[Shell]:
    found = Shell(tmp_path, ports)
    yield found
    found.end()


@pytest.fixture(scope="session")
def chrome() -> Iterator[Chrome]:
    with started() as found:
        yield found


@pytest.fixture
def browser(chrome: Chrome) -> Iterator[Chrome]:
    """A tab of a real browser."""
    with tab_of(chrome) as tab:
        yield tab
