"""Helpers that mark some parameters of a test as `long`, or skip tests."""

from __future__ import annotations

import os
import shutil
from collections.abc import Container, Iterable
from importlib.util import find_spec
from typing import NoReturn

import pytest

DEBIAN_PACKAGES = {
    "chromedriver": "chromium-driver",
    "etcd": "etcd-server",
    "etcdctl": "etcd-client",
    "go": "golang",
    "ip": "iproute2",
    "java": "default-jre-headless",
    "javac": "default-jdk-headless",
    "node": "nodejs",
    "promtool": "prometheus",
    "redis-cli": "redis-tools",
    "unshare": "util-linux",
}
"""The package of each program whose name differs from it."""


def why_missing(program: str) -> str:
    """Return the reason for a skip, in the form that the summary lists as a missing program."""
    return f"there is no program {program} on PATH; run: apt install {DEBIAN_PACKAGES.get(program, program)}"


def require_program(program: str) -> str:
    """Return the program's path, or skip the test."""
    __tracebackhide__ = True
    return shutil.which(program) or pytest.skip(why_missing(program))


def needs_program(program: str) -> pytest.MarkDecorator:
    """Return a mark that skips the test before its fixtures start, if the program is missing."""
    return pytest.mark.skipif(shutil.which(program) is None, reason=why_missing(program))


def require_tool(module: str) -> None:
    """Skip the test, or the file that is being imported, if this package of requirements-dev.txt is missing."""
    __tracebackhide__ = True  # The summary then names the skipped file instead of this one.
    if find_spec(module) is None:  # Importing it would slow down the collection in every worker.
        pytest.skip(f"No module named {module!r}; run: pip install -r requirements-dev.txt", allow_module_level=True)


def skip_unless_ci_installs_it(reason: str) -> NoReturn:
    """Skip a test whose program is missing. In the workflow's job that installs it, fail instead."""
    __tracebackhide__ = True
    if os.environ.get("BENCH_TESTS_HAVE_PROGRAMS"):
        pytest.fail(f".ci/run should have installed this: {reason}")
    pytest.skip(reason)


def long_except(always: Container[object], values: Iterable[object]) -> list[object]:
    """Return `values` as test parameters, of which those not in `always` run only with --long."""
    return [value if value in always else pytest.param(value, marks=pytest.mark.long) for value in values]
