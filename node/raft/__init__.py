"""The Raft algorithm without I/O: no clock, thread, socket, file or global random generator.

The caller feeds `Raft` with inputs (`receive`, `tick`, `propose`, `read`, `join`, `leave`, `transfer_leadership`,
`compact`) and then calls `take_effects`, which returns the state to persist, the messages to send, the entries to apply
and the reads to serve. The same code therefore runs in a live node and in a seeded simulation.

Rules
-----
1. *Persist before sending.* The caller makes `Effects.hard_state`, `snapshot` and `entries` durable before it sends
   `Effects.messages` or applies `Effects.committed`. The exception is `Effects.messages_before_fsync`: a leader sends
   entries while it persists them, so a write waits for one fsync instead of two.
2. *Time is an argument.* `now` is seconds on any monotonic clock, and `Raft.deadline` is when `tick` is next due.
   Random numbers come only from the generator passed to the constructor.
3. *The term is handled before any role logic* (§5.1).
4. *Only the four `_become_*` methods change the role.*
5. *Each safety rule is a small method* in `rules`. `node.seeded_bugs` overrides them to seed bugs.
6. *Messages are not trusted.* `receive` raises `ProtocolViolationError`, before any state changes, for a message that
   no correct peer could send. Internal errors fail assertions.

Leases
------
Raft guarantees one leader per term. This core also guarantees that no two nodes report themselves leader at the same
instant. A lease lasts `leader_lease_timeout_s` from when the leader *sent* the message that a majority acknowledged.
Counting from the response would be unsafe: a paused leader resumes, finds old responses in its socket, and renews its
lease while its successor already leads.

Each vote lists the leases that the voter has granted. The new leader replicates and commits immediately, but until
those leases expire it does not apply entries, change the membership or report itself leader
(`Rules._former_leases_end_s`). A leader that steps down or transfers leadership releases its lease.

Early elections
---------------
Safety does not depend on when elections start. A follower suspects its leader after `heartbeat_timeout_s`, or as soon
as the connection breaks and reconnecting fails (`Raft.report_unreachable`). It then requests and grants pre-votes.
Followers in contact with the leader reject them (thesis 4.2.3), so a false suspicion is harmless. To avoid split votes,
candidates take turns: most up-to-date log first, then in voter order (`Timing.turn_s`, `Elections._may_prefer`).

Slow disks
----------
Ordinary messages wait for fsync, so an fsync longer than the lease would depose the leader. `Heartbeat` and its
response refer to no entry, and `Raft.keepalives` produces them while entries are being persisted. They still wait
for the term and the vote to be durable.

Modules
-------
Data and helpers: `messages`, `effects`, `transitions`, `log`, `snapshot`, `membership`, `progress`, `quorum`,
`settings`, `errors`. The server is built in layers of subclasses: `state`, `rules`, `elections`, then `following` and
`leading`, and finally `core` with the public class `Raft`.

"Raft" or a bare § cites the extended paper by Ongaro and Ousterhout (2014); "thesis" cites Ongaro's (2014).
"""

from node.raft.core import FROM_LEADERS, Raft
from node.raft.effects import Effects, LogPosition, ReadReady
from node.raft.errors import (
    MembershipChangeError,
    NotLeaderError,
    ProtocolViolationError,
    TransferError,
    TransferInProgressError,
)
from node.raft.log import Log
from node.raft.membership import Configuration, Member, Suffrage
from node.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Entry,
    EntryKind,
    FollowerResponse,
    HardState,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    PreVote,
    PreVoteResponse,
    RemainingLease,
    RequestVote,
    RequestVoteResponse,
    SteppedDown,
    TimeoutNow,
)
from node.raft.settings import FlowLimits, Timing
from node.raft.snapshot import Snapshot, SnapshotMeta
from node.raft.transitions import Role, Transition

__all__ = [
    "FROM_LEADERS",
    "AppendEntries",
    "AppendEntriesResponse",
    "Configuration",
    "Effects",
    "Entry",
    "EntryKind",
    "FlowLimits",
    "FollowerResponse",
    "HardState",
    "Heartbeat",
    "HeartbeatResponse",
    "InstallSnapshot",
    "InstallSnapshotResponse",
    "Log",
    "LogPosition",
    "Member",
    "MembershipChangeError",
    "Message",
    "NotLeaderError",
    "PreVote",
    "PreVoteResponse",
    "ProtocolViolationError",
    "Raft",
    "ReadReady",
    "RemainingLease",
    "RequestVote",
    "RequestVoteResponse",
    "Role",
    "Snapshot",
    "SnapshotMeta",
    "SteppedDown",
    "Suffrage",
    "TimeoutNow",
    "Timing",
    "TransferError",
    "TransferInProgressError",
    "Transition",
]
