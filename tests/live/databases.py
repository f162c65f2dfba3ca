"""The third-party databases that tests use."""

import pytest

from bench.systems.spec import SystemSpec
from faults.errors import UserError
from tests.marks import skip_unless_ci_installs_it

IN_CI = ["dqlite", "etcd", "pysyncobj", "redis", "zookeeper"]
"""The systems that .ci/run installs."""
RELEASES = {"kafka": "kafka@4.4.0", "nats": "nats@2.15.3"}


def require(system: str) -> None:
    """Skip the test if the system is not installed."""
    try:
        SystemSpec.parse(system).definition.installation(print)
    except UserError as error:
        if system in IN_CI:
            skip_unless_ci_installs_it(str(error))
        pytest.skip(str(error))
