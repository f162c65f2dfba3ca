"""The files that a script consists of."""

from pathlib import Path

import pytest

from bench.systems.files import with_referenced_files


@pytest.mark.parametrize("line", ["from lib.steps import check", "from lib import steps", "import lib"])
def test_a_script_includes_the_modules_of_a_package_that_it_imports(line: str, tmp_path: Path) -> None:
    (tmp_path / "lib").mkdir()
    for name in ("lib/__init__.py", "lib/steps.py", "unrelated.py"):
        (tmp_path / name).touch()
    (tmp_path / "mine.py").write_text(line)
    found = {str(file.relative_to(tmp_path)) for file in with_referenced_files(tmp_path / "mine.py")}
    assert found == {"mine.py", "lib/__init__.py", "lib/steps.py"}
