"""The `runs merge` command, and the output for campaigns."""

import json
import sys
from pathlib import Path

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.options import json_option, runs_folder, runs_path
from bench.commands.output import console, print_lines
from bench.core.phrases import counted
from bench.core.verdict import worst
from bench.report import terminal
from bench.search.campaign import Campaign, Failure, merge
from bench.search.reductions import size
from bench.search.seeds import count, format_ranges


@click.command("merge", epilog=f"Example: {PROGRAM} runs merge shards/*")
@click.argument(
    "folders", metavar="DIR...", nargs=-1, required=True, type=click.Path(exists=True, file_okay=False, path_type=Path)
)
@json_option
def merge_command(folders: tuple[Path, ...], wants_json: bool) -> None:
    """Merge the results of `explore --shard`.

    The smallest case of each violation and the seeds that are done are stored in this machine's runs folder. Shards
    with other options, sources or descriptions form separate campaigns.

    Exit status: 1 for INVALID; 3 for CRASH or OUTAGE; 2 if a whole shard is missing; otherwise 0.
    """
    out, campaigns = console(stderr=wants_json), merge(folders, runs_folder())
    if len(campaigns) > 1:
        print_lines(out, f"the shards have different options or sources, and form {len(campaigns)} campaigns")
    for campaign in campaigns:
        print_campaign(out, campaign, merged=True)
    if wants_json:
        click.echo(json.dumps([campaign_as_json(campaign, merged=True) for campaign in campaigns]))
    sys.exit(worst(campaign.verdict(merged=True) for campaign in campaigns).exit_status)


def print_campaign(out: Console, campaign: Campaign, *, merged: bool = False) -> None:
    """Print the campaign's verdict, the seeds that are missing, and each violation."""
    result, verdict = campaign.result, campaign.verdict(merged=merged)
    done = f"{count(result.seeds)} of {counted(count(campaign.requested), 'seed')} done"
    lines = [f"{verdict:7} campaign {campaign.id}: {done}, {counted(len(result.failures), 'violation')}"]
    missing = {"not run": campaign.not_run, "UNKNOWN, to run again": result.unknown}
    lines += [f"  {label}: {format_ranges(seeds)}" for label, seeds in missing.items() if seeds]
    lines += [f"  {why}"] if (why := result.why_too_little(campaign.search)) else []
    if merged and campaign.unreported:
        lines.append(f"  no shard reported {format_ranges(campaign.unreported)}; add its folder, or run it again")
    for failure in result.failures:
        seeds, faults = (
            counted(count(failure.seeds), "seed"),
            counted(size(failure.case).faults, "round" if failure.case.rounds else "fault"),
        )
        lines.append(
            f"  {failure.finding.verdict} {failure.finding.fingerprint}: {seeds}; the smallest case has {faults}"
        )
        lines.append(f"    {replay_command(campaign, failure)}")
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
        "verdict": campaign.verdict(merged=merged),
        "done": result.seeds,
        "not_run": campaign.not_run,
        "unknown": result.unknown,
        "violations": violations,
    }


def replay_command(campaign: Campaign, failure: Failure) -> str:
    space, file = campaign.search, campaign.case_file(runs_path(), failure)
    return terminal.replay_command(file, space.visibility, *terminal.world_options(space.world, space.system))
