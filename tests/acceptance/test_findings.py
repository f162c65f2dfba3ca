"""Each finding that findings/README.md marks as replayed still reproduces, with the command on its page.

Many of the bugs are races, and another violation can end a run first. So attempts continue until the documented
symptom, as often as `replay --keep` would, and the summary lists them all. An ERROR fails at once.
A fixed version gets one attempt.
"""

import json
from functools import partial
from pathlib import Path

import pytest

from bench.core.verdict import Verdict, signature
from bench.replays.case_attempts import REPRODUCTION_ATTEMPTS, retry
from bench.runs import store
from bench.runs.result import Run
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from tests.acceptance.checkout import Checkout, Record, install
from tests.acceptance.symptoms import SYMPTOMS
from tests.docs import replayed_findings

RESULTS = replayed_findings()
FIXES = {name: bug.fixed for name, bug in THIRD_PARTY_BUGS.items() if bug.fixed and name in RESULTS}
JAVA_PROGRAMS = {
    "jgroups": "findings/shared/JGroups*.java findings/jgroups_*/Reproduce.java",
    "ratis": "findings/shared/Ratis*.java",
}
"""The programs that reproduce a bug without the bench, by the example that has their library."""


def run_of(command: str, checkout: Checkout) -> Run | None:
    """Run the command, and return its run, or None if that was VALID. A run that passes may be deleted."""
    if command.startswith("pytest"):
        (test,) = checkout.run_pytest(command)
        verdict, folder = test.verdict, test.folder
    else:
        printed = json.loads(checkout.run(f"{command} --json").stdout)
        (run,) = printed if isinstance(printed, list) else [printed]  # A bug's name gives a result for each version.
        verdict, folder = run["verdict"], run["folder"]
    return None if verdict == Verdict.VALID else Run.of_stored(store.read(Path(folder)))


@pytest.mark.parametrize("name", sorted(RESULTS))
def test_a_bug_reproduces(name: str, tmp_path: Path, record_property: Record) -> None:
    checkout = Checkout(tmp_path)
    commands = checkout.follow(f"findings/{name}/README.md")
    command = next(command for command in commands if command.startswith(("python -m bench replay", "pytest")))
    if "examples/" not in command:
        affected = THIRD_PARTY_BUGS[name].affected
        install(affected)
        command += f" --system {affected}"

    def has_symptom(run: Run | None) -> bool:
        return run is not None and any(symptom.is_in(run) for symptom in SYMPTOMS[name])

    def is_final(run: Run | None) -> bool:
        return has_symptom(run) or (run is not None and run.verdict is Verdict.ERROR)

    runs = list(retry(partial(run_of, command, checkout), REPRODUCTION_ATTEMPTS, until=is_final))

    results = [f"{run.verdict} ({signature(run.decisive)})" if run else "VALID" for run in runs]
    record_property("result", ", then ".join(results))
    assert has_symptom(runs[-1]), results


@pytest.mark.parametrize("name", sorted(FIXES))
def test_a_fix_passes(name: str, tmp_path: Path, record_property: Record) -> None:
    install(FIXES[name])
    failed = run_of(f"python -m bench replay {name} --system {FIXES[name]}", Checkout(tmp_path))
    verdict = failed.verdict if failed else Verdict.VALID
    record_property("result", f"{verdict} on {FIXES[name]}")
    assert verdict == "VALID"


@pytest.mark.parametrize("example", JAVA_PROGRAMS)
def test_the_java_programs_compile(example: str, tmp_path: Path, record_property: Record) -> None:
    checkout = Checkout(tmp_path)
    checkout.follow(f"examples/{example}/README.md")
    checkout.build(f"javac -cp 'examples/{example}/target/dependency/*' -d classes {JAVA_PROGRAMS[example]}")
    record_property("result", "compiled")


def test_the_go_programs_compile(tmp_path: Path, record_property: Record) -> None:
    Checkout(tmp_path).build("cd findings/shared/hashicorp && go test -run '^$'")
    record_property("result", "compiled")
