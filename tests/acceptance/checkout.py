"""Runs the commands of the documentation as a user does: in a shell, in a copy of the repository's files."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from filelock import FileLock

from bench.systems.spec import SystemSpec
from faults.install.go_build import default_cache
from tests.docs import PAGES, ROOT

Record = Callable[[str, object], None]
"""The type of pytest's fixture `record_property`."""

SAMPLE = Path(__file__).with_name("sample")
BUILD = "(cd examples/"
"""The beginning of a command that builds an example."""


@dataclass(frozen=True)
class PytestResult:
    verdict: str
    problem: str = ""
    """The message of the test's failure, error or skip."""
    folder: str = field(default="", compare=False)
    """The folder of its run, if that was kept."""


def shell_commands(page: str) -> list[str]:
    """Return the commands in a page's `sh` blocks. Leaves out `pip install`, because tox has installed every extra."""
    blocks = re.findall(r"(?s)```sh\n(.*?)\n```", PAGES[page])
    commands = [command for block in blocks for command in re.split(r"\n(?=\S)", block)]
    return [command for command in commands if not command.startswith("pip install")]


def install(system: str) -> None:
    """Install a shipped system as `up` does. Raises UserError if that fails."""
    SystemSpec.parse(system).definition.fetch(print, or_tested=True)


class Checkout:
    """A copy of examples/ and findings/ in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        built = shutil.ignore_patterns("target", "node_modules", "__pycache__")
        for name in ("examples", "findings"):
            shutil.copytree(ROOT / name, folder / name, ignore=built)
        shutil.copy(ROOT / "pyproject.toml", folder)
        # Go and Maven have caches of their own. Cargo would compile every dependency again.
        for manifest in folder.glob("examples/*/Cargo.toml"):
            target = default_cache() / "examples" / manifest.parent.name
            target.mkdir(parents=True, exist_ok=True)
            manifest.with_name("target").symlink_to(target)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command, and print its output for the report of a failed test."""
        env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        env["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path()])
        env["PYTHONPATH"] = str(ROOT)
        env["BENCH_RUNS"] = str(self._folder / "runs")
        done = subprocess.run(["bash", "-c", command], cwd=self._folder, env=env, capture_output=True, text=True)
        print(f"$ {command}\n{done.stderr}{done.stdout}")
        return done

    def build(self, command: str) -> None:
        """Run a command that must succeed, in one worker at a time: Maven does not lock its downloads."""
        with FileLock(default_cache() / "examples.lock"):
            self.run(command).check_returncode()

    def follow(self, page: str) -> list[str]:
        """Build the examples as the page says, and return its other commands."""
        others = []
        for command in shell_commands(page):
            if command.startswith(BUILD):
                self.build(command)
            else:
                others.append(command)
        return others

    def run_pytest(self, command: str) -> list[PytestResult]:
        """Run a pytest command, and return the results of its tests in order."""
        report = self._folder / "results.xml"
        report.unlink(missing_ok=True)
        self.run(f"{command} --junitxml={report.name}")
        results = []
        for test in ElementTree.parse(report).iter("testcase"):
            properties = {found.attrib["name"]: found.attrib["value"] for found in test.iter("property")}
            problems = [child.attrib["message"] for child in test if "message" in child.attrib]
            verdict = properties.get("cluster_verdict", "no verdict")
            results.append(PytestResult(verdict, "\n".join(problems), properties.get("cluster_run", "")))
        return results
