"""The outputs without a timeline still have a violation's operations and faults."""

from pathlib import Path

from bench.report.terminal import interactive_result
from tests import recorded_runs
from tests.unit.bench.searches import bench


def test_down_prints_the_operations_and_the_faults_in_order(tmp_path: Path) -> None:
    text = "\n".join(interactive_result(recorded_runs.lost_write(tmp_path)))
    assert text.index("put cart = 3") < text.index("n2 was without power") < text.index("get cart")


def test_check_prints_each_fault_once(tmp_path: Path) -> None:
    run = recorded_runs.stale_read(tmp_path)
    assert bench(tmp_path, f"check '{run.folder}'").output.count("n5 was paused") == 1
