"""The grouping of failure signatures into findings."""

import pytest

from bench.core.violation import FailureSignature, finding_of, is_covered


def lost(*faults: str) -> str:
    return str(FailureSignature("lost write", faults=faults))


@pytest.mark.parametrize(
    ("name", "ignored", "is_ignored"),
    [
        (lost("kill"), lost("kill"), True),
        (lost("kill", "cut"), lost("kill"), True),
        (lost("kill", "pause", "cut"), lost("cut", "kill"), True),
        (lost("kill"), lost(), True),
        (lost("kill"), lost("cut", "kill"), False),
        (lost("pause", "cut"), lost("kill"), False),
        (lost(), lost("kill"), False),
        ("no writes after kill", lost("kill"), False),
        ("crash (status 1, failed after retry)", "crash (status 1, failed after start)", False),
    ],
)
def test_an_ignored_signature_covers_its_symptom_with_further_faults(name: str, ignored: str, is_ignored: bool) -> None:
    assert is_covered(name, [ignored]) is is_ignored


def test_only_a_mix_of_many_faults_counts_as_a_simpler_finding() -> None:
    found = [lost("cut")]
    assert finding_of(lost("cut", "kill", "pause"), found) == lost("cut")
    for name in (lost("cut", "kill"), lost("full_disk", "kill", "pause")):
        assert finding_of(name, found) == name
