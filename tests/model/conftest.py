from functools import partial
from pathlib import Path

import pytest

from tests.model.experiment import RunExperiment, run_experiment


@pytest.fixture
def run(request: pytest.FixtureRequest, tmp_path: Path) -> RunExperiment:
    return partial(run_experiment, item=request.node, folder=tmp_path)
