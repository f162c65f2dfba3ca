"""Each finding that findings/README.md marks as replayed still reproduces, with the command on its page.

Many of the bugs are races, and another violation can end a run first. So attempts continue until the documented
verdict, as often as `replay --keep` would, and the summary lists them all. An ERROR fails at once.
A fixed version gets one attempt.
"""

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from bench.runs.reproduction import REPRODUCTION_ATTEMPTS, retry
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from tests.acceptance.checkout import Checkout, install
from tests.docs import replayed_findings

Record = Callable[[str, object], None]

RESULTS = replayed_findings()
FIXES = {name: bug.fixed for name, bug in THIRD_PARTY_BUGS.items() if bug.fixed and name in RESULTS}
OTHER_RESULTS = {"galera_remerge": "CRASH", "zookeeper_autopurge": "CRASH"}
"""The bugs that have a second symptom, which their page describes."""
JAVA_PROGRAMS = {
    "jgroups": "findings/shared/JGroups*.java findings/jgroups_*/Reproduce.java",
    "ratis": "findings/shared/Ratis*.java",
}
"""The programs that reproduce a bug without the bench, by the example that has their library."""


def verdict_of(command: str, checkout: Checkout, wanted: str = "") -> str:
    """Return the verdict of the command's run, or the `wanted` violation if it is one of several in that run."""
    if command.startswith("pytest"):
        (test,) = checkout.run_pytest(command)
        return test.verdict
    printed = json.loads(checkout.run(f"{command} --json").stdout)
    (run,) = printed if isinstance(printed, list) else [printed]  # A bug's name gives a result for each version.
    if any(check["verdict"] == wanted for check in run.get("checks", ())):
        return wanted
    return str(run["verdict"])


@pytest.mark.parametrize("name", sorted(RESULTS))
def test_a_bug_reproduces(name: str, tmp_path: Path, record_property: Record) -> None:
    checkout = Checkout(tmp_path)
    commands = checkout.follow(f"findings/{name}/README.md")
    command = next(command for command in commands if command.startswith(("python -m bench replay", "pytest")))
    if "examples/" not in command:
        affected = THIRD_PARTY_BUGS[name].affected
        install(affected)
        command += f" --system {affected}"

    attempt = partial(verdict_of, command, checkout, RESULTS[name])
    documented = (RESULTS[name], OTHER_RESULTS.get(name))
    verdicts = list(retry(attempt, REPRODUCTION_ATTEMPTS, until=lambda found: found in (*documented, "ERROR")))

    record_property("result", ", then ".join(verdicts))
    assert verdicts[-1] in documented


@pytest.mark.parametrize("name", sorted(FIXES))
def test_a_fix_passes(name: str, tmp_path: Path, record_property: Record) -> None:
    install(FIXES[name])
    verdict = verdict_of(f"python -m bench replay {name} --system {FIXES[name]}", Checkout(tmp_path))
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
