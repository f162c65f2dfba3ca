"""tikv/pd#11236: a new server joins as a voter, so the quorum can depend on a server with an empty log."""

from __future__ import annotations

import msgspec

from node.raft import Configuration, LogPosition, Raft, Suffrage


class Buggy(Raft):
    def _change_membership(self, configuration: Configuration) -> LogPosition:
        voting = [msgspec.structs.replace(server, suffrage=Suffrage.VOTER) for server in configuration.servers]
        return super()._change_membership(msgspec.structs.replace(configuration, servers=tuple(voting)))
