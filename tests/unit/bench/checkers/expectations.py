"""The entries of `expected`, read as a description has them."""

from __future__ import annotations

import msgspec

from bench.core.expected import Expected
from bench.core.verdict import Finding
from bench.systems.described.schema import Description


def entries(toml: str) -> tuple[Expected, ...]:
    return msgspec.toml.decode(f"command = 'mydb'\n{toml}", type=Description).expected


def suggested(finding: Finding) -> tuple[Expected, ...]:
    """Return the entries of a description into which the finding's suggestion was pasted."""
    return entries(finding.advice[-1].split("add to the description: ")[1])
