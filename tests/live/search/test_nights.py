"""Four nights of the workflow in docs/guides/ci.md, in a repository with the tutorial's database."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.docs import ROOT
from tests.exports import all_text

SECRET = "Zq81-hunter2-xylophone"
WRAPPER = f"""\
#!/bin/sh
[ "$1" != explore ] || set -- "$@" --rounds contention,power_loss --nodes 3 --seeds 1
exec {shlex.quote(sys.executable)} -m bench "$@"
"""
"""The bench, with a search that goes straight to the two bugs."""
FLUSH = "            self.log.flush()\n"
START = "    replica = Replica(Path(folder))\n"
CRASH_AT_RESTART = """\
    if (Path(folder) / "log").exists():
        threading.Thread(target=lambda: {}[os.environ["DB_PASSWORD"]]).start()
"""


def step(name: str) -> str:
    """Return the shell commands of the guide's step with this name."""
    guide = (ROOT / "docs" / "guides" / "ci.md").read_text()
    match = re.search(rf"- name: {name}\n(?: +if: .*\n)? +run: (?:\|\n)?(.*\n(?: {{10}}.*\n)*)", guide)
    assert match
    return textwrap.dedent(match[1])


class Repository:
    def __init__(self, folder: Path, toxiproxy: Path) -> None:
        self.folder = folder / "mydb"
        self.folder.mkdir()
        tutorial = ROOT / "docs" / "tutorials" / "quorumdb"
        shutil.copy(tutorial / "quorumdb.py", self.folder)
        shutil.copy(tutorial / "quorumdb.toml", self.folder / "mydb.toml")
        (self.folder / ".gitignore").write_text("runs\nexports\n__pycache__\n")
        (wrapper := folder / "raft-bench").write_text(WRAPPER)
        wrapper.chmod(0o755)
        self._variables = {name: value for name, value in os.environ.items() if name != "BENCH_RUNS"} | {
            "PATH": f"{folder}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "TOXIPROXY_SERVER": str(toxiproxy),
            "LIMIT": "5m",
            "DB_PASSWORD": SECRET,
        }
        self.run("git init -q")
        self.commit()

    def run(self, commands: str, status: int = 0) -> str:
        done = subprocess.run(
            ["bash", "-e", "-c", commands.replace("python -m bench", "raft-bench")],
            cwd=self.folder,
            env=self._variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == status, done.stdout
        return done.stdout

    def commit(self, old: str = "", new: str = "") -> None:
        program = self.folder / "quorumdb.py"
        program.write_text(program.read_text().replace(old, new))
        self.run("git add -A && git -c user.name=test -c user.email=test@example.org commit -qm change")

    def night(self, status: int) -> str:
        """Run the job, and leave only its cache and its unpacked artifact in the folder of runs."""
        self.run("rm -rf runs/explore")
        log = self.run(step("search"), status)
        self.run(step("export"))
        self.run("rm -rf runs/explore runs/searches; [ ! -d exports ] || { mv exports/* runs; rmdir exports; }")
        assert (self.folder / "runs" / "search-memory.json").exists()
        assert "xylophone" not in all_text(self.folder / "runs")
        return log

    def mark(self, log: str) -> None:
        for command in re.findall("to mark as known: (.*)", log):
            self.run(command)
        assert "xylophone" not in all_text(self.folder / "ci")
        self.commit()


@pytest.mark.long
@pytest.mark.timeout(3600)  # On busy cores, the measured rate can be so low that the fix needs 40 passes.
@pytest.mark.usefixtures("interceptor")
def test_a_bug_is_found_known_joined_by_a_new_one_and_proven_fixed(tmp_path: Path, toxiproxy: Path) -> None:
    repository = Repository(tmp_path, toxiproxy)
    log = repository.night(status=1)
    assert log.endswith("1 new, 0 known, 0 not seen\n")
    assert repository.run("git rev-parse --short=12 HEAD").strip() in repository.run("cat runs/explore/*/ISSUE.md")
    repository.mark(log)

    log = repository.night(status=0)
    assert log.endswith("0 new, 1 known, 0 not seen\n")
    assert "shrinking" not in log

    repository.commit(START, CRASH_AT_RESTART + START)
    log = repository.night(status=3)
    assert log.endswith("1 new, 1 known, 0 not seen\n")
    repository.mark(log)

    repository.commit(FLUSH, FLUSH + "            os.fsync(self.log.fileno())\n")
    log = repository.night(status=0)
    assert log.endswith("0 new, 1 known, 1 not seen\n")
    repository.commit(CRASH_AT_RESTART, "")
    (replay,) = re.findall("to see whether it is fixed: (.*)", log)
    answer = repository.run(replay)
    assert re.search("(?m)^fixed: ", answer)
    assert 'delete the line "known"' in answer
