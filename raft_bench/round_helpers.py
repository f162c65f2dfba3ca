"""The helpers that a copy of a built-in round imports. Unlike `api`, they may change with those rounds."""

from bench.scenarios.round_helpers import *  # noqa: F403
