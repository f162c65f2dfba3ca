"""Campaigns on the command line: `explore --shard`, `explore --dask` and `runs merge`."""

from __future__ import annotations

import json
import re
import sys
import time
from collections.abc import Generator, Iterable, Sequence
from pathlib import Path

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.options import runs_folder, runs_path
from bench.commands.output import console, print_lines
from bench.core.phrases import counted
from bench.core.seeds import count, difference, format_ranges
from bench.core.verdict import Fingerprint, Verdict, worst
from bench.report import terminal
from bench.search.campaign import Campaign, find
from bench.search.explore import Exploration, Failure
from faults.errors import UserError

SAVE_EVERY_S = 5.0


@click.command("merge", epilog=f"Example: {PROGRAM} runs merge shards/*")
@click.argument(
    "folders", metavar="DIR...", nargs=-1, required=True, type=click.Path(exists=True, file_okay=False, path_type=Path)
)
@click.option("--json", "wants_json", is_flag=True, help="Print the result as JSON.")
def merge_command(folders: tuple[Path, ...], wants_json: bool) -> None:
    """Merge the results of `explore --shard`.

    The smallest case of each violation and the seeds that are done are stored in this machine's runs folder. Shards
    with other options or sources form separate campaigns.

    Exit status: 1 if there is a violation; 2 if a whole shard is missing; otherwise 0.
    """
    shards = [shard for folder in folders for shard in find(folder)]
    campaigns = {shard.id: shard.save(runs_folder()) for shard in shards}.values()
    out = console(stderr=wants_json)
    if len(campaigns) > 1:
        print_lines(out, f"the shards have different options or sources, and form {len(campaigns)} campaigns")
    for campaign in campaigns:
        print_campaign(out, campaign, merged=True)
    if wants_json:
        click.echo(json.dumps([campaign_as_json(campaign, merged=True) for campaign in campaigns]))
    sys.exit(worst(_verdict(campaign, merged=True) for campaign in campaigns).exit_status)


def shard_of(seeds: Sequence[int], shard: str) -> Sequence[int]:
    """Return the consecutive seeds of a shard such as 3/20. Raises UserError."""
    match = re.fullmatch(r"(\d{1,9})/(\d{1,9})", shard, re.ASCII)
    index, shards = map(int, match.groups()) if match else (0, 0)
    if not 1 <= index <= shards:
        raise UserError(f"invalid --shard {shard!r}; write 3/20 for the third of 20 shards, counting from 1")
    if shards > len(seeds):
        raise UserError(f"cannot split {counted(len(seeds), 'seed')} into {shards} shards; give more --seeds")
    return seeds[len(seeds) * (index - 1) // shards : len(seeds) * index // shards]


def saving(out: Console, campaign: Campaign, totals: Iterable[Exploration]) -> Generator[Exploration, None, None]:
    """Pass the totals on, and save them now and then and at the end. Print each new kind of violation at once."""
    runs, total, saved_s = runs_folder(), Exploration(), time.monotonic()
    reported = set[Fingerprint]()
    try:
        for total in totals:
            new = [failure for failure in total.failures if failure.finding.fingerprint not in reported]
            if new or time.monotonic() > saved_s + SAVE_EVERY_S:
                campaign.save(runs, total)
                saved_s = time.monotonic()
            for failure in new:
                reported.add(failure.finding.fingerprint)
                print_lines(out, f"{next(terminal.finding(failure.finding))}\n  {_replay_command(campaign, failure)}")
            yield total
    finally:
        campaign.save(runs, total)


def verdict_of(result: Exploration) -> Verdict:
    return Verdict.INVALID if result.failures else Verdict.VALID if result.seeds else Verdict.UNKNOWN


def _verdict(campaign: Campaign, merged: bool) -> Verdict:
    """Return the verdict. Only a merge answers for all shards."""
    return worst([verdict_of(campaign.result), Verdict.UNKNOWN if merged and campaign.unreported else Verdict.VALID])


def print_campaign(out: Console, campaign: Campaign, *, merged: bool = False) -> None:
    """Print the campaign's verdict, the seeds that are missing, and each violation."""
    result = campaign.result
    done = f"{count(result.seeds)} of {counted(count(campaign.requested), 'seed')} done"
    verdict = _verdict(campaign, merged)
    lines = [f"{verdict:7} campaign {campaign.id}: {done}, {counted(len(result.failures), 'violation')}"]
    if missing := difference(campaign.requested, result.seeds):
        lines.append(f"  not run: {format_ranges(missing)}")
    if merged and campaign.unreported:
        lines.append(f"  no shard reported {format_ranges(campaign.unreported)}; add its folder, or run it again")
    for failure in result.failures:
        seeds, faults = counted(count(failure.seeds), "seed"), counted(len(failure.case.schedule.faults), "fault")
        lines.append(f"  {failure.finding.fingerprint}: {seeds}; the smallest case has {faults}")
        lines.append(f"    {_replay_command(campaign, failure)}")
    print_lines(out, "\n".join(lines))


def campaign_as_json(campaign: Campaign, *, merged: bool = False) -> dict[str, object]:
    result, runs = campaign.result, runs_path()
    violations = [
        {
            **failure.finding.fingerprint._asdict(),
            "seeds": failure.seeds,
            "file": str(campaign.case_file(runs, failure)),
        }
        for failure in result.failures
    ]
    return {
        "id": campaign.id,
        "verdict": _verdict(campaign, merged),
        "done": result.seeds,
        "not_run": difference(campaign.requested, result.seeds),
        "violations": violations,
    }


def _replay_command(campaign: Campaign, failure: Failure) -> str:
    return terminal.replay_command(campaign.case_file(runs_path(), failure), campaign.search.visibility)
