"""copycat#29, MongoDB SERVER-16570: the leader counts follower responses from an earlier term."""

from __future__ import annotations

from node.raft import FollowerResponse, Raft


class Buggy(Raft):
    def _counts_response(self, response: FollowerResponse) -> bool:
        return True
