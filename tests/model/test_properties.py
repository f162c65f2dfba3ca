"""The bench's verdicts against the ground truth of the model. `tests.model.system` says what a client can observe.

Add -rP to see how often each bug took effect.
"""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.model.experiment import Experiment, FaultKind, Noise, RunExperiment, Step
from tests.model.strategies import LONG, experiments, noises, optional_fields, sample, with_fields
from tests.model.system import Bug, Design, Shape

pytestmark = [
    pytest.mark.parametrize("scale", [1, pytest.param(LONG, marks=pytest.mark.long)]),
    pytest.mark.timeout(0),  # One test has many runs, and each of them has a limit.
]


def test_a_correct_system_passes(run: RunExperiment, scale: int) -> None:
    @sample(166, scale)
    @given(experiments(bug=None))
    def check(experiment: Experiment) -> None:
        result = run(experiment)

        if not result.has_misbehaved:  # An asynchronous primary may really lose a write of the test.
            assert result.is_green, str(result)

    check()


@pytest.mark.parametrize("bug", Bug)
def test_a_bug_fails_the_test_if_it_took_effect(run: RunExperiment, bug: Bug, scale: int) -> None:
    effective: list[Experiment] = []
    shape = Shape.SHARDED if bug is Bug.DEAD_SHARD else Shape.FORWARDING
    design = Design(shape, bug=bug, fields=frozenset({"leader", "members"}), lists_live_members=True, hangs=True)

    @sample(20, scale)
    @example(Experiment(design, (Step(FaultKind.ISOLATE, "n3"),)))
    @given(experiments(bug))
    def check(experiment: Experiment) -> None:
        result = run(experiment)

        if result.effects:
            effective.append(experiment)
            assert result.is_reported, str(result)
        elif not result.has_misbehaved:
            assert result.is_green, str(result)

    check()
    print(f"{bug} took effect in {len(effective)} examples")
    assert effective, "the bug never took effect, so nothing was tested"


@pytest.mark.parametrize("bug", Bug)
def test_neither_noise_nor_a_further_field_turns_a_failure_into_a_pass(
    run: RunExperiment, bug: Bug, scale: int
) -> None:
    @sample(6, scale)
    @given(experiments(bug, st.just(Noise())), noises, optional_fields)
    def check(plain: Experiment, noise: Noise, fields: frozenset[str]) -> None:
        if run(plain).is_green:
            return

        result = run(plain._replace(design=with_fields(plain.design, fields), noise=noise))

        if result.effects:
            assert result.is_reported, str(result)

    check()
