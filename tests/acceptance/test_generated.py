"""The generated test of each failure of the sample store fails with its bug, and passes without it.

The tests run only commands that the bench has printed. With --long they try every bug, and the summary says which of
them were found, and how long it took to get each test.
"""

import re
import shutil
import time
from pathlib import Path

import pytest

from bench.commands.doctor.system import SEARCH_TIME
from bench.core.verdict import Verdict
from tests.acceptance.checkout import SAMPLE, Checkout, PytestResult, Record
from tests.acceptance.sample.store import BUGS
from tests.marks import long_except

FOUND_BY_SEARCH = {"acks_early", "crash_on_step_down", "follower_reads", "leader_reads_alone", "log_not_flushed"}
FOUND_BY_UP = {"crash_on_step_down", "follower_reads"}
"""The bugs that must be found. The others run only with --long, and may be missed."""

CONFIG = "full.toml"
PYTEST = "pytest test_finding.py --disable-plugin-autoload --tb=short"
SHRINK_HINT = re.compile("before you change the code: (.*)")
MAX_SHRINKS = 2


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    shutil.copytree(SAMPLE, tmp_path, ignore=shutil.ignore_patterns("__*"), dirs_exist_ok=True)
    return Checkout(tmp_path)


def generate_test(checkout: Checkout, show: str) -> None:
    """Run the `show` command that writes the test. While it asks for `shrink`, run that, and write the test again."""
    shown = checkout.run(show)
    for _ in range(MAX_SHRINKS):
        if hint := SHRINK_HINT.search(shown.stderr):
            shrunk = checkout.run(hint[1])
            shrunk.check_returncode()
            *_, show = re.findall("as a test: (.*)", shrunk.stdout)
            shown = checkout.run(show)
    shown.check_returncode()


def check_test(checkout: Checkout, seconds: float, record_property: Record) -> None:
    source = checkout.run("cat test_finding.py").stdout
    (with_bug,) = checkout.run_pytest(PYTEST)
    (fixed,) = checkout.run_pytest(f"{PYTEST} --cluster-system {CONFIG}@bug=none")
    form = "steps" if "run_steps" in source else "rounds"
    record_property("result", f"{form} after {seconds:.0f} s: {with_bug.verdict}; fixed: {fixed.problem or 'passes'}")
    assert Verdict(with_bug.verdict).is_violation
    assert with_bug.problem.startswith("Failed")
    assert fixed == PytestResult("VALID")


@pytest.mark.parametrize("bug", long_except(FOUND_BY_SEARCH, BUGS))
def test_a_search_ends_in_a_test_of_its_bug(bug: str, checkout: Checkout, record_property: Record) -> None:
    began_s = time.monotonic()
    search = checkout.run(f"python -m bench explore --system {CONFIG}@bug={bug} --seeds 1000 --for {SEARCH_TIME}")
    if search.returncode not in (Verdict.INVALID.exit_status, Verdict.CRASH.exit_status):
        record_property("result", f"not found; exit status {search.returncode}")
        assert bug not in FOUND_BY_SEARCH
        return
    show, *_ = re.findall("as a test: (.*)\nto ignore", search.stdout)
    generate_test(checkout, show)
    seconds = time.monotonic() - began_s
    record_property("seconds to a test", seconds)
    check_test(checkout, seconds, record_property)


@pytest.mark.parametrize("bug", long_except(FOUND_BY_UP, BUGS))
def test_an_interactive_run_ends_in_a_test_of_its_bug(bug: str, checkout: Checkout, record_property: Record) -> None:
    began_s = time.monotonic()
    down = checkout.run(f"bash interactive.sh {CONFIG}@bug={bug}")
    down.check_returncode()
    if not SHRINK_HINT.search(down.stdout):
        record_property("result", "not found")
        assert bug not in FOUND_BY_UP
        return
    generate_test(checkout, "python -m bench show last --as-test > test_finding.py")
    check_test(checkout, time.monotonic() - began_s, record_property)
