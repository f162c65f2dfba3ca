"""The page of a run: its verdict in sentences, its picture, how it came about, and how to have it again; one file.

Whatever keys, values and cases are called is text: it is escaped where it is put into the page, and the page lets no
script run but its own.
"""

from __future__ import annotations

import base64
import hashlib
import inspect
import math
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

import jinja2
from markupsafe import Markup

from bench.checkers import traces
from bench.checkers.trace_rules import BY_NAME
from bench.core import timeline
from bench.core.verdict import Finding, Verdict
from bench.corpus import BUGS
from bench.report import terminal
from bench.report.drawing import svg
from bench.report.run_view import RunView
from bench.runs import checking
from bench.runs.store import RunState
from bench.simulated import invariants
from bench.simulated.flaws import about

STATIC = Path(__file__).with_name("static")
LOG_TAIL = 20
SENTENCES = {
    None: "Nobody has judged it yet.",
    Verdict.INVALID: "A promise was broken.",
    Verdict.UNKNOWN: "No promise was seen to be broken, but not all could be judged.",
    Verdict.VALID: "Every promise that was asked for was kept.",
    Verdict.SKIPPED: "It was not played.",
}
OWED = {
    "no_node_crashes": "A node runs until it is told to stop, or until its disk fails.",
    "nodes_converge": "Once every fault is over, all nodes have the same log.",
    "service_recovers": "Once every fault is over, clients are served.",
}
"""The promises that have no function of their own."""


class FindingView(NamedTuple):
    """A finding, and what helps to understand it."""

    finding: Finding
    promise: str
    risk: str
    """What may follow, where that is known."""
    active_faults: list[str]
    """The faults when the promise was seen to be broken."""


class Attached(NamedTuple):
    """The case, for whoever was sent the page and has nothing else."""

    file: Path
    """The name under which the browser saves it."""
    address: str
    """All of it, as a link."""


def page(seen: RunView) -> str:
    """The whole document."""
    manifest = seen.run.manifest
    decisive = manifest.verdict if manifest.verdict in (Verdict.INVALID, Verdict.UNKNOWN) else None
    in_time = sorted(seen.findings, key=lambda finding: finding.at_s if finding.at_s is not None else math.inf)
    told = [_told(finding, seen) for finding in in_time]
    attached = _attached(seen)
    return document(
        "run.html",
        manifest=manifest,
        outcome=terminal.outcome(seen.run),
        sentence=SENTENCES[manifest.verdict],
        header=terminal.header(manifest),
        wrong=[one for one in told if one.finding.verdict is decisive],
        others=[one for one in told if one.finding.verdict is not decisive],
        flaw=about(manifest.plan.flaw) if manifest.plan.flaw is not None else "",
        exhibit=BUGS.get(manifest.plan.flaw or ""),
        picture=Markup(svg(seen.axis)),
        explanation=seen.explanation.events if seen.explanation is not None else (),
        faults=terminal.faults(seen.case.schedule).splitlines() if seen.case is not None else [],
        attached=attached,
        again=dict(_again(seen, attached)),
        log=seen.run.log_tail(LOG_TAIL),
    )


def _attached(seen: RunView) -> Attached | None:
    if seen.case is None:
        return None
    file = Path(f"{seen.run.manifest.name}.json")
    return Attached(file, f"data:application/json;base64,{base64.b64encode(seen.case.to_json()).decode()}")


def _again(seen: RunView, attached: Attached | None) -> Iterator[tuple[str, str]]:
    """Commands, by what one wants to know."""
    run, manifest = seen.run, seen.run.manifest
    live = ["--world", "live"] if manifest.world == "live" else []
    once_more = (
        terminal.repeat_commands(run) if attached is None else [terminal.replay_command_for(attached.file, manifest)]
    )
    yield from (("once more", command) for command in once_more)
    if run.state is RunState.ENDED and manifest.verdict is None:
        yield "whether it kept its promises", terminal.command("check", run.folder)
    if attached is not None and manifest.verdict is Verdict.INVALID:
        yield "a smaller case that fails alike", terminal.command("shrink", attached.file, *live)


def _told(finding: Finding, seen: RunView) -> FindingView:
    broken_s = finding.at_s if finding.verdict is Verdict.INVALID else None
    active_faults = timeline.active_faults(seen.evidence, broken_s) if broken_s is not None else []
    rule = BY_NAME.get(finding.rule) if finding.check == traces.CHECK else None
    return FindingView(finding, promise(finding.check), rule.risk if rule is not None else "", active_faults)


def promise(check: str) -> str:
    """What it asks for, as its function says; empty for what an author's own story or check asks for."""
    if check in OWED:
        return OWED[check]
    places = [checking.OURS, *(vars(module) for module in vars(invariants).values() if inspect.ismodule(module))]
    found = next((place[check] for place in places if check in place), None)
    return " ".join((inspect.getdoc(found) or "").partition("\n\n")[0].split())


@cache
def styles() -> str:
    """Of the picture."""
    return (STATIC / "axis.css").read_text(encoding="utf-8")


def document(template: str, **values: object) -> str:
    """A page by one of the templates beside this file."""
    return _templates().get_template(template).render(values)


@cache
def _templates() -> jinja2.Environment:
    """With the parts that are the same in every page. No script runs whose digest the page does not name."""
    script = "\n".join((STATIC / file).read_text(encoding="utf-8") for file in ("axis.js", "page.js"))
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(Path(__file__).parent),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    style = styles() + (STATIC / "page.css").read_text(encoding="utf-8")
    environment.globals.update(script=Markup(script), digest=digest, style=Markup(style))
    return environment
