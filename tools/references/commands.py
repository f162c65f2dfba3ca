"""The page of the commands, from the same objects as their --help."""

import copy
import inspect
from collections import Counter
from collections.abc import Iterator

import click

from bench.commands.main import GROUPS, cli
from tools.references import markdown

PROGRAM = "python -m bench"
COMMON_OPTION_MIN_COMMANDS = 2
CLUSTER_NAME = "--name"
"""The option of all commands that act on a running cluster. The introduction explains it."""
FAULTS = "Faults"
"""The group of commands that docs/reference/faults.md describes instead."""
INTRODUCTION = f"""# Commands

Run a command as `{PROGRAM} COMMAND`, or outside a checkout as `raft-bench COMMAND`. Its `--help` adds details
and an example. [Faults](faults.md) has the commands that inject and heal faults.

A NODE is a name such as `n1`, or `leader` or `follower`. A RUN is an ID from `runs`, a run's folder, or `last`. A
duration is written as `200ms`, `1.5s` or `10m`. To run several clusters at once, give each command a `--name`."""
ENVIRONMENT = """## Environment

- `BENCH_BUILD`: A name for [a build](replays.md#the-build) whose change a replay cannot see.
- `BENCH_RUNS`: The folder of stored runs, which must be on a local disk. Default: `./runs`.
- `BENCH_STATE_DIR`: The folder in which running clusters are registered.
- `TOXIPROXY_SERVER`, `PROMETHEUS`: The paths of these programs, if they are not on `PATH`.

For shell completion, run `eval "$(_RAFT_BENCH_COMPLETE=bash_source raft-bench)"`, or use `zsh_source`."""


def page() -> str:
    context = _context(cli, PROGRAM)
    groups = {title: group for title, group in GROUPS.items() if title != FAULTS}
    commands = {name: _subcommand(context, name) for group in groups.values() for name in group}
    uses = Counter(text for command in commands.values() for text in _options(command).values())
    common = [text for text, count in uses.items() if count >= COMMON_OPTION_MIN_COMMANDS]
    exit_statuses = str(cli.epilog).partition("\n\n")[0]
    blocks = [INTRODUCTION, markdown.wrap(exit_statuses)]
    for title, group in groups.items():
        blocks.append(f"## {title}")
        for name in group:
            blocks.extend(_describe(commands[name], common))
    blocks.append("## Common options")
    blocks.append(markdown.bullets(common))
    blocks.append(ENVIRONMENT)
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
    summary = inspect.cleandoc(command.help or "").partition("\n\n")[0]
    arguments = [piece for piece in command.collect_usage_pieces(context) if piece != "[OPTIONS]"]
    yield f"### {name}"
    usage = f"`{' '.join([name, *arguments])}`: " if arguments else ""
    yield markdown.wrap(usage + markdown.escape(summary))
    options = _options(context)
    yield markdown.bullets(text for text in options.values() if text not in common)
    if flags := [f"`{flag}`" for flag, text in options.items() if text in common]:
        yield markdown.wrap(f"[Common options](#common-options): {', '.join(flags)}.")


def _options(context: click.Context) -> dict[str, str]:
    """Return the text of each visible option, by its flag."""
    return {
        option.opts[0]: _option(option, context)
        for option in context.command.params
        if isinstance(option, click.Option) and not option.hidden and CLUSTER_NAME not in option.opts
    }


def _option(option: click.Option, context: click.Context) -> str:
    record = option.get_help_record(context)
    assert record is not None
    sentences = [markdown.escape(option.help or "")]
    extra = option.get_help_extra(context)
    if "default" in extra:
        sentences.append(f"Default: {_default(extra['default'])}.")
    return f"`{record[0].replace(' RANGE', '')}`: {' '.join(sentences)}"


def _default(text: str) -> str:
    words = text.strip("()")  # Click puts a default in parentheses if it is a description.
    return markdown.escape(words) if " " in words else f"`{words}`"
