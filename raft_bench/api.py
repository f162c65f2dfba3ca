"""The public API: everything that your tests and rounds import. See docs/reference/api.md."""

from bench.api import *  # noqa: F403
