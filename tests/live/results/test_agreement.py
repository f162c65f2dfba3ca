"""The model and real processes give the same result for the same test. tests/model examines the results in detail."""

from pathlib import Path

import pytest

from bench.api import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from tests import register
from tests.members import isolate_n3, run_members
from tests.model.system import Bug
from tests.model.toy import modelled
from tests.register import DIGESTS, SHORT_TIMEOUTS, TERMS, Scenario, run_register

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")


def assert_agreement(real: Run, model: Run, verdict: Verdict) -> None:
    assert real.verdict is verdict, explain(real.stored)
    assert model.verdict is verdict, explain(model.stored)
    assert real.decisive.check == model.decisive.check
    assert real.decisive.rule == model.decisive.rule


@pytest.mark.parametrize(
    ("scenario", "mode", "keys", "verdict"),
    [
        pytest.param(register.restart_n3, "", DIGESTS, Verdict.VALID, id="correct"),
        pytest.param(register.usurp_for_one_poll, "", TERMS, Verdict.INVALID, id="two leaders"),
        pytest.param(register.restart_all_and_segfault, "forgets", TERMS, Verdict.INVALID, id="lost write"),
        pytest.param(register.kill_n3_for_good, "", TERMS, Verdict.CRASH, id="dead node"),
        pytest.param(register.write_without_n3, "needs_all", SHORT_TIMEOUTS, Verdict.OUTAGE, id="needs all nodes"),
        pytest.param(register.refuse_until_the_longer_wait, "", SHORT_TIMEOUTS, Verdict.OUTAGE, id="late node"),
    ],
)
def test_they_agree_on_the_register(scenario: Scenario, mode: str, keys: str, verdict: Verdict, tmp_path: Path) -> None:
    real = run_register(tmp_path, scenario, mode, keys)
    with modelled():
        model = run_register(tmp_path, scenario, mode, keys)

    assert_agreement(real, model, verdict)


def test_they_agree_on_a_node_that_never_rejoins(tmp_path: Path) -> None:
    real = run_members(tmp_path, isolate_n3, "no_rejoin", timeout_scale=0.05)
    with modelled(Bug.NEVER_REJOINS):
        model = run_members(tmp_path, isolate_n3, timeout_scale=0.05)

    assert_agreement(real, model, Verdict.OUTAGE)
    assert real.decisive.signature == model.decisive.signature
