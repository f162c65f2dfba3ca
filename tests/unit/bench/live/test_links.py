"""The hits of link faults that are counted in the background."""

from unittest.mock import MagicMock

import pytest

from bench.live.links import LiveLinks
from faults.links import Link

LINK = Link("n1", "n2")


def test_each_fault_gets_its_own_hits_even_if_the_background_never_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ThreadPoolExecutor", "ToxiproxyNetwork"):
        monkeypatch.setattr(f"bench.live.links.{name}", MagicMock())
    links = LiveLinks({}, MagicMock(), MagicMock(), 0, MagicMock())
    links.counts_in_background = True
    totals = {LINK: 100}
    with links.opened(MagicMock(), []):
        monkeypatch.setattr(links.counts, "totals", lambda _: totals)
        monkeypatch.setattr(links.proxies, "returned_bytes", lambda _: {LINK: 0})
        links.traffic([LINK])
        for sent in (7, 0, 3):
            hits = links.count_from_now([LINK])
            totals[LINK] += sent
            assert hits([LINK]) == sent
