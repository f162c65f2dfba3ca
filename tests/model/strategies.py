"""Hypothesis strategies for experiments."""

from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st

from tests.model.experiment import FIELDS, Experiment, FaultKind, Noise, OtherClient, Step
from tests.model.system import Bug, Design, Shape

LONG = 25
"""The factor on the number of examples in a long run, which then has 10,000."""
STORES: list[Shape] = [shape for shape in Shape if shape is not Shape.NO_DATA]
SHAPES_OF_BUGS: dict[Bug | None, list[Shape]] = {
    Bug.LOSES_WRITES: STORES,
    Bug.STALE_READS: STORES,
    Bug.NEEDS_EVERY_NODE: STORES,
    Bug.DEAD_SHARD: [Shape.SHARDED],
    Bug.STOPS_REPLICATING: [Shape.LEADER, Shape.FORWARDING],
    Bug.FOLLOWERS_REFUSE: [Shape.FORWARDING],
}
"""The shapes that can have a bug, if not all can."""

optional_fields = st.frozensets(st.sampled_from(FIELDS))
noises = st.builds(
    Noise,
    other_clients=st.frozensets(st.sampled_from(OtherClient), max_size=3),
    client_timeout_s=st.sampled_from([8.0, 0.1, 1.0, 60.0]),
    clients=st.integers(0, 3),
    requests_per_deadline=st.sampled_from([5.0, 0.5, 20.0]),
    timeout_scale=st.sampled_from([*[0.2] * 12, 0.3, 0.3, 0.5, 1.0]),  # Longer deadlines cost more time.
    has_slow_follower=st.booleans(),
    machine_freezes=st.booleans(),
    is_shared=st.booleans(),
    diagnose=st.sampled_from([*[False] * 15, True]),
)


def sample(examples: int, scale: int) -> settings:
    """Return the settings for a fixed sample, or for a new one in each long run."""
    return settings(
        max_examples=examples * scale,
        derandomize=scale == 1,
        phases=[Phase.explicit, Phase.generate, Phase.shrink],
        database=None,
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )


def with_fields(design: Design, more: frozenset[str]) -> Design:
    """Return the design with those of the fields that are true of its shape, and with the ones that it requires."""
    fields = set(design.fields | more)
    if design.shape in (Shape.SHARDED, Shape.ASYNCHRONOUS):
        fields.add("leader")  # Only this query shows the bench the shards, or an old primary.
        fields.discard("term")
    if design.shape is Shape.LEADERLESS:
        fields.discard("leader")
    if "leader" not in fields:
        fields.discard("term")
        if design.shape is Shape.NO_DATA:
            fields.add("members")
    return design._replace(fields=frozenset(fields))


@st.composite
def experiments(draw: st.DrawFn, bug: Bug | None, noise: st.SearchStrategy[Noise] = noises) -> Experiment:
    design = Design(
        shape=draw(st.sampled_from(SHAPES_OF_BUGS.get(bug, list(Shape)))),
        nodes=draw(st.integers(3, 5)),
        bug=bug,
        lists_live_members=draw(st.booleans()),
        hangs=draw(st.booleans()),
    )
    step = st.builds(
        Step,
        kind=st.sampled_from(FaultKind),
        node=st.integers(1, design.nodes).map("n{}".format),
        deadlines=st.sampled_from([2.0, 2.0, 0.5, 0.05]),
        heals=st.booleans(),
    )
    steps = tuple(draw(st.lists(step, min_size=1, max_size=3)))
    sends_requests = draw(st.sampled_from([True, True, True, False]))
    return Experiment(with_fields(design, draw(optional_fields)), steps, draw(noise), sends_requests)
