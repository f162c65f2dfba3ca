"""The build hook that moves the checkout's packages into `raft_bench`, so that the wheel installs only that name.

It rewrites the sources as pip does for the libraries that it vendors, and keeps their line numbers:

* ``from faults.links import Link`` imports from `raft_bench.faults.links`.
* A string that begins with a dotted module name gets the same prefix: "node.__main__", f"bench.commands.{name}", and
  "bench." for `startswith`. "node" and "node.log" do not.
* ``python -m bench`` and ``python -m node`` in messages become commands that work in an installation.
"""

import re
import shutil
import tempfile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[1]
FOLDERS = ("bench", "faults", "node", "findings")
IMPORT = re.compile(r"^( *from )(?=(bench|faults|node)(\.\w+)* import )", re.MULTILINE)
PLAIN_IMPORT = re.compile(r"^ *import (bench|faults|node)\b.*", re.MULTILINE)
DOTTED_STRING = re.compile(r'"(?=(bench|faults|node)\.(\w+|(?=["{])))')
SUBMODULE_COMMAND = re.compile(r"python -m (?=node\b|(bench|faults)\.\w)")


def rewrite(source: str) -> str:
    """Return the source as the wheel has it. Raises ValueError for an import that would then bind another name."""
    if found := PLAIN_IMPORT.search(source):
        raise ValueError(f"cannot build the wheel: `{found[0].strip()}` cannot be rewritten; use `from ... import`")
    source = IMPORT.sub(r"\1raft_bench.", source)
    source = DOTTED_STRING.sub(lambda found: '"raft_bench.' if _is_module(*found.groups()) else '"', source)
    source = SUBMODULE_COMMAND.sub("python -m raft_bench.", source)
    return source.replace("python -m bench", "python -m raft_bench")


def _is_module(package: str, name: str) -> bool:
    return (ROOT / package / name).is_dir() or (ROOT / package / f"{name}.py").exists()


def write_package(site: Path) -> Path:
    """Write the wheel's package into the folder `site`, and return its path."""
    package = site / "raft_bench"
    caches = shutil.ignore_patterns("__pycache__", ".*")
    shutil.copytree(ROOT / "raft_bench", package, ignore=caches)
    for folder in FOLDERS:
        shutil.copytree(ROOT / folder, package / folder, ignore=caches)
    for file in (*package.rglob("*.py"), *package.rglob("dashboard.js")):
        file.write_text(rewrite(file.read_text(encoding="utf-8")), encoding="utf-8")
    return package


def get_build_hook() -> type:
    """Return the hook for hatchling, which is installed only during a build."""
    from hatchling.builders.hooks.plugin.interface import BuildHookInterface

    class Hook(BuildHookInterface):  # type: ignore[misc]
        def initialize(self, version: str, build_data: dict[str, Any]) -> None:
            self.site = tempfile.TemporaryDirectory()
            if version != "editable":
                package = write_package(Path(self.site.name))
                build_data["force_include"][str(package)] = package.name

        def finalize(self, *_: object) -> None:
            self.site.cleanup()

    return Hook
