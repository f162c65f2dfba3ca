"""Programs see the bench's faults as those of a real kernel. `python -m tools.network.compare --record` records it."""

from pathlib import Path

import pytest

from faults.network.child_sockets import why_no_packet_drops
from tools.network.cluster_backend import PATHS
from tools.network.compare import observe_bench, read_table, report, without_figures
from tools.network.observations import OBSERVATIONS, SKIPPED

QUICK = [name for name, observation in OBSERVATIONS.items() if observation.is_quick]
SLOW = [name for name in OBSERVATIONS if name not in QUICK]


def results_of(names: list[str], toxiproxy: Path, path: str) -> dict[str, str]:
    if reason := why_no_packet_drops():
        pytest.skip(reason)
    return {name: without_figures(result) for name, result in observe_bench(names, toxiproxy, path).items()}


def test_the_table_has_every_observation() -> None:
    assert list(read_table()) == list(OBSERVATIONS)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("path", PATHS)
def test_the_quick_rows_agree_with_the_kernel(toxiproxy: Path, path: str) -> None:
    """The rows mostly wait, so one test runs them side by side."""
    assert report(read_table(), results_of(QUICK, toxiproxy, path), path)


@pytest.mark.long
@pytest.mark.parametrize("name", SLOW)
@pytest.mark.parametrize("path", PATHS)
def test_a_row_differs_from_the_kernel_exactly_if_that_is_known(name: str, toxiproxy: Path, path: str) -> None:
    result = results_of([name], toxiproxy, path)[name]
    if result == SKIPPED:
        pytest.skip("this path lacks the fault")
    if OBSERVATIONS[name].known_difference(path):
        assert result != read_table()[name]
    else:
        assert result == read_table()[name]


def test_only_an_unknown_difference_fails_the_comparison() -> None:
    kernel = read_table()
    assert report(kernel, {"cut: blocking connect": "ETIMEDOUT (3.1 s)", "no fault: peer resets": "EOF"}, "node")
    assert not report(kernel, {"cut: blocking connect": "connected"}, "node")
