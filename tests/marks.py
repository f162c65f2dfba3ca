"""Helpers that mark some parameters of a test as `long`, or skip tests."""

from __future__ import annotations

import os
from collections.abc import Container, Iterable
from typing import NoReturn

import pytest


def require_tool(module: str) -> None:
    """Skip the test, or the file that is being imported, if this package of requirements-dev.txt is missing."""
    __tracebackhide__ = True  # The summary then names the skipped file instead of this one.
    pytest.importorskip(module, reason=f"{module} is not installed; run: pip install -r requirements-dev.txt")


def skip_unless_ci_installs_it(reason: str) -> NoReturn:
    """Skip a test whose program is missing. In the workflow's job that installs it, fail instead."""
    __tracebackhide__ = True
    if os.environ.get("BENCH_TESTS_HAVE_PROGRAMS"):
        pytest.fail(f".ci/run should have installed this: {reason}")
    pytest.skip(reason)


def long_except(always: Container[object], values: Iterable[object]) -> list[object]:
    """Return `values` as test parameters, of which those not in `always` run only with --long."""
    return [value if value in always else pytest.param(value, marks=pytest.mark.long) for value in values]
