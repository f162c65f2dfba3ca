"""The generated reference pages are current, and docstrings become Markdown."""

import inspect
import re

import click
import pytest

from bench import api
from bench.commands.main import GROUPS, cli
from tools.references import FOLDER, PAGES, commands, generate, markdown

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

```python
with cluster.inject(Pause("n1")): ...
```"""


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_is_current(name: str) -> None:
    assert (FOLDER / name).read_text() == generate(name), "run: python -m tools.references"


@pytest.mark.parametrize("kind", [api.Cluster, api.Load, api.RoundContext, api.Settings, api.Toxic])
def test_the_api_page_has_the_types_and_the_whole_docstring_of_each_method(kind: type) -> None:
    page = (FOLDER / "api.md").read_text()
    for name, method in vars(kind).items():
        if inspect.isfunction(method) and method.__doc__ and not name.startswith("_"):
            section = page.partition(f"#### {kind.__name__}.{name}\n")[2].partition("\n##")[0]
            missing = {word for word in re.findall(r"\w+", method.__doc__) if word not in section}
            assert ") -> " in section, name
            assert missing <= {"Args", "Example", "docs"}, name


@pytest.mark.parametrize("name", GROUPS[commands.FAULTS])
def test_the_page_of_faults_has_each_fault_command_and_its_options(name: str) -> None:
    page = (FOLDER / "faults.md").read_text()
    command = cli.get_command(click.Context(cli), name)
    assert command is not None
    flags = [option.opts[-1] for option in command.params if isinstance(option, click.Option) and not option.hidden]

    assert f"| `{name} " in page
    assert [flag for flag in flags if flag not in page and flag != commands.CLUSTER_NAME] == []


def test_a_docstring_keeps_its_examples_and_sections() -> None:
    assert markdown.from_docstring(DOCSTRING) == AS_MARKDOWN


def test_help_text_shows_as_it_was_written() -> None:
    assert markdown.escape("Use --file with snap/*, as in `a*b --x`.") == r"Use `--file` with snap/\*, as in `a*b --x`."
