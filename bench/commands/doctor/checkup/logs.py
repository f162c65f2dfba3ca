"""The detection of nodes that log nothing during `doctor --system`."""

import logging
from collections.abc import Iterator

from bench.backends.live.backend import LiveCluster
from bench.core.timeline import Started, select
from bench.systems.log_format import OutputRecord
from faults.phrases import listed

ADVICE = "make it log to stdout or stderr, or list its log files in log.files"


class LogWatch(logging.Filter):
    """An observer of the cluster's log. Create it before the nodes start."""

    def __init__(self, cluster: LiveCluster) -> None:
        super().__init__()
        self._cluster = cluster
        self._logging: set[str] = set()
        cluster.backend.state.log.addFilter(self)

    def filter(self, record: logging.LogRecord) -> bool:
        if isinstance(record, OutputRecord) and any(record.printed):  # The bench logs under a node's name too.
            self._logging.add(vars(record)["node"])
        return True

    def notes(self) -> Iterator[str]:
        """Yield a warning if any node has started, but has logged no line."""
        started = {start.node for start in select(self._cluster.timeline, Started)}
        if silent := sorted(started - self._logging):
            advice = self._cluster.backend.system.definition.config_advice(ADVICE)
            yield f"{listed(silent)} logged nothing, so reports cannot show a panic or an error; {advice}"
