"""What the bench reads from the project's Git repository."""

import os
import subprocess
from pathlib import Path

from bench.replays.build import Project


def test_reading_a_project_leaves_its_repository_as_it_was(tmp_path: Path) -> None:
    (tmp_path / "server.go").write_text("package main")
    for arguments in ["init"], ["add", "."], ["commit", "-m", "first"]:
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *arguments], cwd=tmp_path, check=True)
    os.utime(tmp_path / "server.go", (1, 1))

    def repository() -> dict[Path, bytes]:
        return {file: file.read_bytes() for file in (tmp_path / ".git").rglob("*") if file.is_file()}

    before = repository()
    assert Project(tmp_path).changes == ""
    assert repository() == before
