"""The generated reference pages are current, and docstrings become Markdown."""

import pytest

from tools.references import FOLDER, PAGES, generate, markdown

DOCSTRING = """Wait for ``n1``:

    with cluster.inject(fault):

        pass

Args:
    node: A name,
        or a role.
    wait: Whether to wait.

Example: ``with cluster.inject(Pause("n1")):``
"""
AS_MARKDOWN = """Wait for `n1`:

```python
with cluster.inject(fault):

    pass
```

Arguments:

- `node`: A name, or a role.
- `wait`: Whether to wait.

Example:

```python
with cluster.inject(Pause("n1")): ...
```"""


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_is_current(name: str) -> None:
    assert (FOLDER / name).read_text() == generate(name), "run: python -m tools.references"


def test_a_docstring_keeps_its_examples_and_sections() -> None:
    assert markdown.from_docstring(DOCSTRING) == AS_MARKDOWN


def test_help_text_shows_as_it_was_written() -> None:
    assert markdown.escape("Use --file with snap/*, as in `a*b --x`.") == r"Use `--file` with snap/\*, as in `a*b --x`."
