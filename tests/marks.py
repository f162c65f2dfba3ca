"""Helpers that mark some parameters of a test as `long`."""

from __future__ import annotations

from collections.abc import Container, Iterable

import pytest


def long_except(always: Container[object], values: Iterable[object]) -> list[object]:
    """Return `values` as test parameters, of which those not in `always` run only with --long."""
    return [value if value in always else pytest.param(value, marks=pytest.mark.long) for value in values]
