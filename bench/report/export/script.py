"""replay.sh: the script that repeats the case of an export."""

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from bench import PROGRAM
from bench.core.verdict import Verdict, combined
from bench.replays.violations import find_in
from bench.report import terminal
from bench.report.export.cleaned_run import RunData
from bench.runs import store
from bench.runs.sources import SYSTEM

START = """\
bench="python -P -m raft_bench"
if [ -d raft_bench ]; then export PATH="$PWD/.venv/bin:$PATH" PYTHONPATH="$PWD"  # Run from a clone.
elif command -v raft-bench >/dev/null; then bench=raft-bench; fi
export BENCH_RUNS="${BENCH_RUNS:-$PWD/runs}"  # A new run is not cleaned, so it stays out of this folder.
cd "$(dirname "$0")" || exit 2
"""
NAME_MISSING = """\
for file in {files}; do
  [ -e "$file" ] || echo "replay.sh: $file is missing, and the replay may need it; see ISSUE.md" >&2
done
"""
"""The script goes on, because a file is left out even if only a comment mentions it."""
REQUIRE_BUILT = """\
case " $* " in *" --system"*) ;; *) for file in {files}; do
  (cd {folder} && [ -e "$file" ]) && continue
  echo "replay.sh: the system config needs $file, which is not included; build the project, and run: \
sh $0 --system /path/to/your/config.toml" >&2
  exit 125
done ;; esac
"""
"""With a config of its own, the receiver needs none of the sender's paths."""


class Replay(NamedTuple):
    """The command of the script, if the export has one."""

    arguments: str = ""
    exit_status: int = 0
    """The status if the violation recurs."""
    whole_arguments: str = ""
    """The arguments for the run's own case, if the script runs a smaller one."""


def replay_of(data: RunData) -> Replay:
    """Return the replay of the smallest case of a run with a violation."""

    def arguments(name: str) -> str:
        return terminal.replay_command_for(Path(name), data.manifest).removeprefix(PROGRAM).strip()

    verdict = combined(data.results.all)
    if smallest := dict(data.shrunk).get(store.SMALLEST):
        verdict = Verdict(smallest.violation.verdict) if smallest.violation else verdict
        return Replay(arguments(store.SMALLEST), verdict.exit_status, arguments(store.CASE))
    # A live replay exits with the status of the case's stored violation, even if the run also has a worse one.
    stored = data.case.violation if data.case and data.manifest.backend == "live" else None
    if stored and find_in(data.results.all, stored):
        verdict = Verdict(stored.verdict)
    return Replay(arguments(store.CASE), verdict.exit_status)


def text(replay: Replay, lacking: Sequence[str], unbuilt: Sequence[str]) -> str:
    """Return the script. It names each of the files in `lacking` that the receiver has not supplied.

    It stops if one of the `unbuilt` paths of the system config is missing.
    """
    check = NAME_MISSING.format(files=shlex.join(lacking)) if lacking else ""
    if unbuilt:
        check += REQUIRE_BUILT.format(files=shlex.join(unbuilt), folder=SYSTEM)
    return f'{START}{check}exec $bench {replay.arguments} "$@"\n'
