"""The `@fault_round` decorator."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

from bench.checkers import some_fault_hit
from bench.core.capabilities import STOPS
from bench.core.case import Settings
from bench.rounds.runner import play_alone
from bench.rounds.steering import Steer, Steering
from bench.scenarios.registry import SCENARIOS_ATTRIBUTE, Scenario, ScenarioBody, scenario, scenarios_of
from faults.arguments import converts_arguments

SETTINGS = Settings(snapshot_threshold=100, trailing_logs=20, snapshot_interval_s=0.3, client_timeout_s=2.0)
"""The settings of a round that `run` plays alone."""
Place = Literal["first", "any", "last"]


@dataclass(frozen=True, kw_only=True)
class Round(Scenario):
    """A round. As a scenario, it is the life of a cluster that plays no other."""

    steer: Steer
    sources: str
    """The public bugs of this kind."""
    weight: int
    """Its share of a search. At 0 it plays only on request, because few systems promise to survive it."""
    place: Place
    """First rounds find nodes that have never restarted, and the last one may harm the cluster for good."""


@converts_arguments
def fault_round(
    *,
    needs: Sequence[str] | Callable[..., Sequence[str]],
    sources: str | Callable[..., str] = "",
    weight: int | Callable[..., int] = 1,
    nodes: int = 3,
    place: Place = "any",
    each: Mapping[str, Sequence[Any]] | None = None,
) -> Callable[[ScenarioBody], ScenarioBody]:
    """Declare a function of a `Steering` as a round, for clusters of at least `nodes`. Raises UserError.

    `needs` has its kinds of faults and other capabilities. `each` creates one round per combination of parameter
    values, and `needs`, `sources` and `weight` may be functions of those parameters. See `Round` for the other
    arguments. The function states with `Steering.observe` how its state shows.
    """

    def as_round(it: Scenario) -> Round:
        assert isinstance(it.play, partial)
        restart = ["restart"] if place != "last" and {*STOPS} & {*it.needs} else []
        steer = partial(_steer, it.play, tuple(it.needs))
        fields = vars(it) | {"needs": (*it.needs, *restart, "workload"), "play": partial(play_alone, it.name, steer)}
        share = weight(**it.play.keywords) if callable(weight) else weight
        bugs = sources(**it.play.keywords) if callable(sources) else sources
        return Round(**fields, steer=steer, sources=bugs, weight=share, place=place)

    def mark(function: ScenarioBody) -> ScenarioBody:
        declare = partial(scenario, needs=needs, each=each, checks=[some_fault_hit], settings=SETTINGS)
        declare(nodes=max(3, nodes), minimum=nodes)(function)
        vars(function)[SCENARIOS_ATTRIBUTE] = tuple(map(as_round, scenarios_of(function)))
        return function

    return mark


def _steer(function: Steer, needs: tuple[str, ...], steering: Steering) -> None:
    steering.needs = set(needs)
    function(steering)
