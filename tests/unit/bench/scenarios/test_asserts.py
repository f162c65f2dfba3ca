"""Assertion rewriting in scenarios."""

from __future__ import annotations

import importlib
import sys
from pathlib import Path

import pytest

from bench.scenarios import partitions
from bench.user_code.asserts import compile_with_asserts, rewrite_asserts_in

SOURCE = "def fails():\n    led = 'n1'\n    assert led in ('n9',), 'somebody else leads'\n"


def test_failure_shows_the_message_and_both_operands() -> None:
    names: dict[str, object] = {}
    exec(compile_with_asserts(SOURCE.encode(), "mine.py"), names)
    with pytest.raises(AssertionError) as caught:
        names["fails"]()  # type: ignore[operator]
    assert str(caught.value).splitlines() == ["somebody else leads", "assert 'n1' in ('n9',)"]


def test_rewriting_ignores_cached_bytecode(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    package = tmp_path / "explained_stories"
    package.mkdir()
    (package / "__init__.py").write_text("")
    (package / "mine.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    importlib.import_module("explained_stories.mine")
    for name in ("explained_stories.mine", "explained_stories"):
        monkeypatch.delitem(sys.modules, name)
    rewrite_asserts_in("explained_stories")
    with pytest.raises(AssertionError, match=r"somebody else leads\nassert 'n1' in \('n9',\)"):
        importlib.import_module("explained_stories.mine").fails()


def test_built_in_scenarios_are_rewritten() -> None:
    code = compile(Path(partitions.__file__).read_text(), "plain", "exec")
    (plain,) = [constant for constant in code.co_consts if getattr(constant, "co_name", "") == "split_brain"]
    explained = partitions.split_brain.__code__
    assert len(explained.co_names) > len(plain.co_names), "nothing tells of the values that an assertion compares"
