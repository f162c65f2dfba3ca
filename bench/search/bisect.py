"""The commit at which a case began to fail. `git bisect` chooses the commits, and the bench of today judges the node of
each: it is played in a folder that has the commit's `node/` beside the `bench/` and `faults/` that run now.

Nothing of the repository is touched: the commits are checked out in a clone that is thrown away. Commits that leave the
node as it was are passed over. One whose node the bench of today cannot play, or which fails otherwise, is skipped, and
`git bisect` goes around it.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from bench.manifest import ROOT
from bench.verdict import Verdict
from faults.errors import UserError

NODE = "node"
"""Whose commits are looked for."""
LONGEST_S = 900.0
"""So long one commit may take."""
MARKS = {Verdict.VALID: "good", Verdict.INVALID: "bad", Verdict.UNKNOWN: "skip", Verdict.SKIPPED: "skip"}
SUSPECT = re.compile(r"^# (?:possible )?first bad commit: \[(\w{8})\w*\] (.*)$", re.MULTILINE)
DONE, NO_COMMIT, NONE_LEFT = 0, 1, 2
"""With which status `git` ends; the last if only skipped commits are left to look at."""


class Tried(NamedTuple):
    """What the node of a commit made of the case."""

    commit: str
    """Its short id and its subject."""
    verdict: Verdict
    """UNKNOWN if it cannot be judged, or fails otherwise."""
    words: str
    """How it fails, or why it cannot be judged."""


@dataclass(frozen=True)
class Bisection:
    """Looks in `repository` for what made `case` fail; `options` are those of the command `play`. `tell` hears of each
    commit that is tried."""

    repository: Path
    case: Path
    options: Sequence[str]
    tell: Callable[[Tried], None]

    def between(self, good: str, bad: str) -> Sequence[str]:
        """The first commit that fails, as a line for people, or several if those between could not be judged. Raises
        UserError."""
        good_id, bad_id = self._commit(good), self._commit(bad)
        with tempfile.TemporaryDirectory(prefix="bench-bisect-") as folder:
            clone = Path(folder, "clone")
            _git(self.repository, "clone", "--quiet", "--shared", ".", str(clone))
            player = _beside(clone / NODE, Path(folder, "player"))
            fails = self._try(clone, player, bad_id)
            if fails.verdict is not Verdict.INVALID:
                raise UserError(f"the case does not fail at {bad} ({fails.words or 'it is VALID'})")
            passes = self._try(clone, player, good_id, fails.words)
            if passes.verdict is not Verdict.VALID:
                raise UserError(f"the case does not pass at {good}: {passes.words}")
            _git(clone, "bisect", "start", bad_id, good_id, "--", NODE)
            while not (suspects := _suspects(clone)):
                tried = self._try(clone, player, "HEAD", fails.words)
                _git(clone, "bisect", MARKS[tried.verdict], statuses=(DONE, NONE_LEFT))
            return suspects

    def _commit(self, name: str) -> str:
        asked = ("rev-parse", "--verify", "--quiet", "--end-of-options", f"{name}^{{commit}}")
        if not (found := _git(self.repository, *asked, statuses=(DONE, NO_COMMIT))):
            raise UserError(f"there is no commit {name!r} in {self.repository}")
        return found

    def _try(self, clone: Path, player: Path, commit: str, failure: str = "") -> Tried:
        """Have the node of a commit play the case; `failure` is how it is to fail, if that is known."""
        _git(clone, "checkout", "--quiet", "--detach", commit)
        verdict, words = self._play(player)
        if verdict is Verdict.INVALID and failure and words != failure:
            verdict, words = Verdict.UNKNOWN, f"fails otherwise: {words}"
        tried = Tried(_git(clone, "log", "-1", "--format=%h %s"), verdict, words)
        self.tell(tried)
        return tried

    def _play(self, player: Path) -> tuple[Verdict, str]:
        command = [sys.executable, "-m", "bench", "play", str(self.case.absolute()), "--json", *self.options]
        # Two commits may have a file of one size, written in one second: Python would take the first one's bytecode.
        environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1", "BENCH_RUNS": str(player / "runs")}
        environment.pop("PYTHONPATH", None)
        try:
            played = subprocess.run(
                command, cwd=player, env=environment, capture_output=True, text=True, timeout=LONGEST_S, check=False
            )
        except subprocess.TimeoutExpired:
            return Verdict.UNKNOWN, f"it did not end within {LONGEST_S:g} s"
        with contextlib.suppress(json.JSONDecodeError):
            told = json.loads(played.stdout)
            return Verdict(told["verdict"]), told["fingerprint"] or ""
        return Verdict.UNKNOWN, next(iter(reversed(played.stderr.splitlines())), "it said nothing")


def _beside(node: Path, folder: Path) -> Path:
    """A folder in which Python finds this node, and all else as it is found here."""
    folder.mkdir()
    for room in ("bench", "faults"):
        (folder / room).symlink_to(ROOT / room)
    (folder / NODE).symlink_to(node)
    return folder


def _suspects(clone: Path) -> Sequence[str]:
    """What is left when there is nothing more to try; nothing before that."""
    return [" ".join(found) for found in SUSPECT.findall(_git(clone, "bisect", "log"))]


def _git(folder: Path, *arguments: str, statuses: Collection[int] = (DONE,)) -> str:
    """What git prints. Raises UserError if it ends with another status."""
    command = ["git", "-C", str(folder), *arguments]
    try:
        done = subprocess.run(command, env={**os.environ, "LC_ALL": "C"}, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise UserError("there is no git on PATH, and the commits are its") from error
    if done.returncode not in statuses:
        raise UserError(f"{folder}, {arguments[-1]}: {done.stderr.strip() or 'git says no'}")
    return done.stdout.strip()
