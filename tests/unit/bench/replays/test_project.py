"""The state of the project's Git repository in a build."""

import os
from pathlib import Path

import pytest

from bench.core.build import Build
from bench.replays import project
from bench.replays.project import Project
from tests.repositories import git


def repository(folder: Path) -> Path:
    (folder / "tests").mkdir(parents=True)
    (folder / "server.go").write_text("bug")
    (folder / "tests/test_it.py").write_text("pass")
    for arguments in ["init"], ["add", "."], ["commit", "-m", "first"]:
        git(folder, *arguments)
    return folder


def build(folder: Path, failed: Build | None = None) -> Build:
    state = Project(folder, failed.commit if failed else "")
    return Build(commit=state.commit, base=state.base, changes=state.changes, git_error=state.error)


def test_reading_a_project_leaves_its_repository_as_it_was(tmp_path: Path) -> None:
    os.utime(repository(tmp_path) / "server.go", (1, 1))

    def content() -> dict[Path, bytes]:
        return {file: file.read_bytes() for file in (tmp_path / ".git").rglob("*") if file.is_file()}

    before = content()
    assert Project(tmp_path).changes == {}
    assert content() == before


def test_a_build_is_its_files_whether_or_not_they_are_committed(tmp_path: Path) -> None:
    source = repository(tmp_path) / "server.go"
    source.write_text("bug, with logging")
    failed = build(tmp_path)
    git(tmp_path, "commit", "-am", "second")
    assert build(tmp_path, failed).differences(failed) == []
    source.unlink()
    assert "server.go" in build(tmp_path, failed).differences(failed)


def test_an_edit_that_a_later_commit_reverts_is_restored(tmp_path: Path) -> None:
    failed = build(repository(tmp_path))
    (tmp_path / "server.go").write_text("worse bug")
    git(tmp_path, "commit", "-am", "provoke")
    edited = build(tmp_path, failed)
    (tmp_path / "tests/test_it.py").write_text("# no fix")
    assert build(tmp_path, failed).restored(failed, edited) == []
    git(tmp_path, "checkout", "HEAD~", "server.go")
    assert build(tmp_path, failed).restored(failed, edited) == ["server.go"]


def test_a_commit_that_the_repository_lacks_restores_nothing(tmp_path: Path) -> None:
    merged = Build(commit="f" * 40)
    measured = build(repository(tmp_path), merged)
    (tmp_path / "server.go").write_text("fixed")
    now = build(tmp_path, merged)
    assert (now.differences(measured), now.restored(merged, measured)) == (["server.go"], [])


def test_each_change_in_a_dirty_submodule_counts(tmp_path: Path) -> None:
    folder = repository(tmp_path / "project")
    git(folder, "submodule", "add", str(repository(tmp_path / "lib")), "lib")
    git(folder, "commit", "-m", "second")
    (folder / "lib/server.go").write_text("bug, with logging")
    failed = build(folder)
    (folder / "lib/server.go").write_text("fixed")
    assert build(folder, failed).differences(failed) == ["lib/server.go"]


def test_the_variables_of_git_bisect_do_not_hide_a_change_in_a_worktree(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    git(repository(tmp_path / "main"), "worktree", "add", "../tree")
    (tmp_path / "tree/server.go").write_text("fixed")
    monkeypatch.setenv("GIT_DIR", str(tmp_path / "main/.git/worktrees/tree"))
    assert list(Project(tmp_path / "tree/tests").changes) == ["../server.go"]


def test_an_error_of_git_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (repository(tmp_path) / ".git/index").write_text("damaged")
    assert build(tmp_path).git_error.startswith("`git ls-files` failed: ")
    monkeypatch.setattr(project, "GIT_TIMEOUT_S", 0)
    assert "did not end within 0 s" in build(tmp_path).git_error


def test_a_folder_without_a_repository_or_a_commit_is_no_error(tmp_path: Path) -> None:
    assert build(tmp_path) == Build()
    git(tmp_path, "init")
    assert build(tmp_path) == Build()


def test_a_file_that_is_written_with_the_same_content_counts_as_written(tmp_path: Path) -> None:
    state = Project(repository(tmp_path))
    (tmp_path / "new").write_text("bug")
    (tmp_path / "new").replace(tmp_path / "server.go")
    assert (state.take_written(), state.take_written()) == (("server.go",), ())
