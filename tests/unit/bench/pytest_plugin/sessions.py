"""Sessions of pytest in this process, on simulated clusters."""

import pytest

PLUGIN = ("-p", "bench.pytest_plugin")
PREAMBLE = """
import pytest, unittest
from bench.api import *
from bench.core.timeline import BenchFailed
from bench.workloads.key_value import KEY_VALUE

CLIENTS = KEY_VALUE[0].checks

def undecided(evidence):
    return CheckResult("undecided", Verdict.UNKNOWN, "too few reads")

def no_bad_key(evidence):
    bad = any(getattr(op.request, "key", "") == "bad" for op in evidence.history)
    return CheckResult("no_bad_key", Verdict.INVALID if bad else Verdict.VALID, "a | key is bad")

pytestmark = pytest.mark.cluster(checks=[*CLIENTS, no_bad_key])
"""


def run(pytester: pytest.Pytester, tests: str, *options: str) -> pytest.RunResult:
    pytester.makepyfile(test_it=PREAMBLE + tests)
    return pytester.runpytest(*PLUGIN, "--cluster-backend=simulated", *options)
