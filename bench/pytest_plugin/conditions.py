"""The settings of a whole suite under which a replay runs, wherever they come from.

A rate holds only for these. The test's own markers and arguments are not among them, because a change there can be
the true fix.
"""

from collections.abc import Iterable, Mapping
from typing import Any

import pytest

from bench.core.case import changed_fields
from bench.pytest_plugin.options import OPTIONS
from bench.replays.failed_test import FailedTest
from bench.replays.records import Conditions
from bench.runs.manifest import Manifest
from bench.runs.outcomes import HANG

ARGUMENTS = ("profile", "settings", "timeout_scale", "workload")
"""The arguments of the marker and of `cluster_factory` that are conditions if the suite sets them."""
OWN_MARKERS = pytest.StashKey[list[pytest.Mark]]()
"""The `cluster` markers that a test had when it was collected."""


def of_options(config: pytest.Config, failed: FailedTest) -> Conditions:
    """Return the conditions from the command line, the ini file and the replayed run."""
    options = config.stash[OPTIONS]
    settings = changed_fields(options.settings)
    settings.pop("node", None)
    settings |= {f"node.{name}": value for name, value in changed_fields(options.settings.node).items()}
    is_hang = failed.place is not None and failed.place.kind == HANG
    conditions = {
        "backend": options.backend,
        "profile": options.profile,
        "workload": options.workload,
        "timeout_scale": options.timeout_scale and f"{options.timeout_scale:g}",
        "settings": ",".join(f"{name}={value}" for name, value in settings.items()),
        "timeout": is_hang and getattr(config, "_env_timeout", None),  # Pytest-timeout's, from all of its sources.
    }
    return {name: str(value) for name, value in conditions.items() if value}


def of_suite(item: pytest.Item, fixture_arguments: Iterable[Mapping[str, Any]]) -> Conditions:
    """Return the conditions from the markers that hooks and fixtures have added, and from the suite's fixtures."""
    own = item.stash.get(OWN_MARKERS, [])
    added = [marker.kwargs for marker in item.iter_markers("cluster") if not any(marker is each for each in own)]
    arguments = (*reversed(added), *fixture_arguments)
    return {f"the suite's {name}": repr(given[name]) for given in arguments for name in ARGUMENTS if name in given}


def of_system(manifest: Manifest, failed: FailedTest) -> Conditions:
    """Return the conditions from the system config of an attempt."""
    scale = manifest.system_timeout_scale
    return {} if scale == failed.manifest.system_timeout_scale else {"the system's timeout_scale": f"{scale:g}"}
