"""The page of the commands, from the same objects as their --help."""

import copy
import inspect
from collections import Counter
from collections.abc import Iterator

import click

from bench.commands.main import GROUPS, cli
from tools.references import markdown

PROGRAM = "python -m bench"
COMMON_OPTION_MIN_COMMANDS = 4
INTRODUCTION = f"""# Commands

```sh
{PROGRAM} up 3 --detach     # start a cluster
{PROGRAM} isolate leader    # act on it
{PROGRAM} isolate --help    # print what this page says about one command
```

A command that takes a node accepts a name such as `n1`, or `leader` or `follower`. A duration is written as `200ms`,
`1.5s` or `10m`. The [glossary](glossary.md) explains the terms, and [results](results.md) the verdicts."""


def page() -> str:
    context = _context(cli, PROGRAM)
    commands = {name: _subcommand(context, name) for group in GROUPS.values() for name in group}
    uses = Counter(text for command in commands.values() for text in _options(command).values())
    common = [text for text, count in uses.items() if count >= COMMON_OPTION_MIN_COMMANDS]
    exit_statuses = str(cli.epilog).partition("\n\n")[0]
    blocks = [INTRODUCTION, markdown.wrap(exit_statuses)]
    for title, group in GROUPS.items():
        rows = [(f"[`{name}`](#{name})", summary) for name, (_, summary) in group.items()]
        blocks.append(f"## Commands: {title.lower()}")
        blocks.append(markdown.table(("command", "purpose"), rows))
        for name in group:
            blocks.extend(_describe(commands[name], common))
    blocks.append("## Common options")
    blocks.append(markdown.bullets(common))
    return markdown.join(blocks)


def _subcommand(parent: click.Context, name: str) -> click.Context:
    command = cli.get_command(parent, name)
    assert command is not None
    return _context(command, name, parent)


def _context(command: click.Command, name: str, parent: click.Context | None = None) -> click.Context:
    # Click keeps the help option that it first builds for a command. Without the copy, that would break -h in tests.
    return click.Context(copy.copy(command), parent, name)


def _describe(context: click.Context, common: list[str]) -> Iterator[str]:
    """Yield the section of the context's command. Options whose text is in `common` are only named."""
    command = context.command
    name = str(context.info_name)
    summary, *details = inspect.cleandoc(command.help or "").split("\n\n")
    yield f"### {name}"
    yield _paragraph(summary)
    yield from _examples(command.epilog or "")
    yield f"Usage: `{' '.join([name, *command.collect_usage_pieces(context)])}`"
    yield from map(_paragraph, details)
    options = _options(context)
    yield markdown.bullets(text for text in options.values() if text not in common)
    if flags := [f"`{flag}`" for flag, text in options.items() if text in common]:
        yield markdown.wrap(f"[Common options](#common-options): {', '.join(flags)}.")


def _paragraph(text: str) -> str:
    if text.startswith("\b"):  # Click's mark for lines that must not be wrapped.
        return markdown.code(text.removeprefix("\b\n"), "text")
    return markdown.wrap(markdown.escape(text))


def _examples(epilog: str) -> Iterator[str]:
    for paragraph in filter(None, epilog.split("\n\n")):
        if paragraph.startswith("Example: "):
            yield markdown.code(paragraph.removeprefix("Example: "), "sh")
        else:
            yield _paragraph(paragraph)


def _options(context: click.Context) -> dict[str, str]:
    """Return the text of each visible option, by its flag."""
    return {
        option.opts[0]: _option(option, context)
        for option in context.command.params
        if isinstance(option, click.Option) and not option.hidden
    }


def _option(option: click.Option, context: click.Context) -> str:
    record = option.get_help_record(context)
    assert record is not None
    sentences = [markdown.escape(option.help or "")]
    extra = option.get_help_extra(context)
    if "range" in extra:
        sentences.append(f"Range: {_range_in_words(option.type)}.")
    if "default" in extra:
        sentences.append(f"Default: {_default(extra['default'])}.")
    return f"`{record[0].replace(' RANGE', '')}`: {' '.join(sentences)}"


def _default(text: str) -> str:
    words = text.strip("()")  # Click puts a default in parentheses if it is a description.
    return markdown.escape(words) if " " in words else f"`{words}`"


def _range_in_words(limits: object) -> str:
    assert isinstance(limits, click.IntRange | click.FloatRange)
    if limits.max is None:
        return f"at least {limits.min}"
    return f"{limits.min} to {limits.max}"
