from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.model.experiment import RunExperiment, run_experiment
from tests.model.toy import modelled


@pytest.fixture
def run(request: pytest.FixtureRequest, tmp_path: Path) -> RunExperiment:
    return partial(run_experiment, item=request.node, folder=tmp_path)


@pytest.fixture
def toy() -> Iterator[None]:
    """Run the test's clusters on the model, in place of a toy's processes."""
    with modelled():
        yield
