"""The removal of given secrets from pytest's own reports, from which the terminal and JUnit XML take their text."""

import os
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from bench.core.secrets import Secrets, of_variables
from bench.pytest_plugin.reporting import SECTION

SECRETS = pytest.StashKey[set[Secrets]]()
"""The secrets of each cluster that a test has used. The report of its teardown comes after the clusters' end."""


def hide_secrets(item: pytest.Item, report: pytest.TestReport, of_clusters: Iterable[Secrets]) -> None:
    """Hide secrets in the report's failure, with its source lines and variables, its output and its properties."""
    item.stash.setdefault(SECRETS, set()).update(of_clusters)
    given = of_variables(os.environ).union(*item.stash[SECRETS])
    if not given or not (report.longrepr or report.sections or report.user_properties):
        return
    paths = [path for secrets in item.stash[SECRETS] for path in secrets.paths]
    hide = Secrets(given, paths=(str(item.config.rootpath), *paths)).hide_abbreviated
    report.sections = [(title, _hidden_section(title, text, hide)) for title, text in report.sections]
    for position, (name, value) in enumerate(report.user_properties):
        if not str(name).startswith(f"{SECTION}_") and hide(str(value)) != str(value):
            report.user_properties[position] = (name, hide(str(value)))
    if hasattr(report, "wasxfail"):
        report.wasxfail = hide(report.wasxfail)
    if isinstance(report.longrepr, tuple):
        file, line, reason = report.longrepr
        report.longrepr = (file, line, hide(reason))
    elif report.longrepr:
        hooks = item.config.hook
        plain = hooks.pytest_report_to_serializable(config=item.config, report=report)
        hidden = _hidden(plain["longrepr"], hide)
        if hidden != plain["longrepr"]:
            copy = hooks.pytest_report_from_serializable(config=item.config, data=plain | {"longrepr": hidden})
            report.longrepr = copy.longrepr


def _hidden_section(title: str, text: str, hide: Callable[[str], str]) -> str:
    """Return the text with `hide` applied, except for the paths and commands in the bench's own section."""
    if SECTION not in title.split():
        return hide(text)
    return "\n".join(line if line.startswith(("report: ", "replay: ")) else hide(line) for line in text.split("\n"))


def _hidden(value: Any, hide: Callable[[str], str]) -> Any:
    """Return a serialized traceback with `hide` applied to all texts, except for paths and pytest's own tags."""
    if isinstance(value, str):
        return hide(value)
    if isinstance(value, dict):
        if lines := value.get("lines"):  # Only its heading shows that the lines of a diff are cut.
            value = value | {"lines": hide("\n".join(lines)).split("\n")}
        kept = ("path", "type", "style", "lines")
        return {key: part if key in kept else _hidden(part, hide) for key, part in value.items()}
    if isinstance(value, list | tuple):
        return type(value)(_hidden(part, hide) for part in value)
    return value
