"""The acceptance tests cover every shipped system, and the documentation's table agrees with them."""

import pytest

from bench.core.capabilities import NOT_LIVE
from bench.systems.config.definition import load
from bench.systems.spec import SHIPPED, SystemSpec
from faults.kinds import KINDS
from tests.acceptance import claims
from tests.acceptance.expectations import EXPECTATIONS, PASSES, UNTESTED
from tests.docs import PAGES


@pytest.mark.parametrize("name", sorted(SHIPPED.keys() - UNTESTED))
def test_the_reference_has_the_tested_versions_and_the_expected_results(name: str) -> None:
    config = load(SystemSpec.parse(name)).config
    cells = f"{config.tested_version} | {config.oldest_version} | {EXPECTATIONS[name].summary}"
    assert f"/shipped/{name}) | {cells} |" in PAGES["docs/reference/shipped-systems.md"]


@pytest.mark.parametrize("name", EXPECTATIONS)
def test_every_expected_verdict_but_valid_has_a_reason(name: str) -> None:
    assert EXPECTATIONS[name] == PASSES or EXPECTATIONS[name].summary != PASSES.summary


def test_every_kind_of_fault_has_an_acceptance_scenario() -> None:
    assert {*claims.FAULTS, *claims.DATA_FAULTS, *claims.IN_OWN_SCENARIOS} == KINDS.keys() - NOT_LIVE.keys()
