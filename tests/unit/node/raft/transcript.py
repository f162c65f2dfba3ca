"""The interpreter for golden transcripts.

A line that starts with `#` is a comment, and one that starts with `> ` calls a method of `Interpreter`. The indented
lines below it are the output: `n1 -> n2 RequestVote ...` for a delivered message, `n1 -x n2` for a dropped one, and
`n2: Leader in term 2` for a state change.

To update the files, run `pytest tests/unit/node/raft/test_transcripts.py --regenerate` and review the diff.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import msgspec

from bench.core.text.events import phrase
from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Effects,
    Entry,
    EntryKind,
    InstallSnapshot,
    InstallSnapshotResponse,
    NotLeaderError,
    Raft,
    ReadReady,
)
from node.raft.errors import MembershipChangeError, TransferError, TransferInProgressError
from node.raft.messages import AnyMessage
from tests.unit.node.raft.harness import Network


def run_once(text: str) -> str:
    """Run the commands in `text` and return the transcript, keeping comments."""
    return "".join(f"{line}\n" for line in _lines(text))


def _lines(text: str) -> Iterator[str]:
    interpreter = Interpreter()
    for line in text.splitlines():
        if line.startswith("> "):
            yield line
            name, *arguments = line[2:].split()
            command: Callable[..., None] = getattr(interpreter, name)
            command(*arguments)
            yield from (f"    {output}" for output in interpreter.output)
            interpreter.output.clear()
        elif not line.startswith("    "):
            yield line


class Interpreter:
    """The commands. Nodes are named n1, n2, ...; times are in milliseconds."""

    def __init__(self) -> None:
        self.output: list[str] = []
        self._network = _RecordingNetwork(0, self.output)

    def found(self, size: str) -> None:
        """Bootstrap a cluster led by n1."""
        self._network = _RecordingNetwork(int(size), self.output)
        self._network.bootstrap()

    def cluster(self, size: str) -> None:
        """Bootstrap a cluster without output."""
        self.found(size)
        self.output.clear()

    def propose(self, node: str, text: str) -> None:
        self._try(lambda: self._raft(node).propose(text.encode(), self._network.now))

    def read(self, node: str) -> None:
        self._try(lambda: self.output.append(f"ticket {self._raft(node).read(self._network.now)}"))

    def lease_read(self, node: str) -> None:
        self._try(lambda: self.output.append(f"wait for index {self._raft(node).lease_read(self._network.now)}"))

    def join(self, leader: str, node: str) -> None:
        if node not in self._network.names:
            self._network.add(node)
        self._try(lambda: self._raft(leader).join(node, f"h:{node}", self._network.now))

    def leave(self, leader: str, node: str) -> None:
        self._try(lambda: self._raft(leader).leave(node, self._network.now))

    def transfer(self, leader: str, node: str) -> None:
        self._try(lambda: self._raft(leader).transfer_leadership(node, self._network.now))

    def compact(self, node: str, keep: str = "0") -> None:
        self._network.compact(node, keep=int(keep))
        self._network.collect([node])

    def campaign(self, node: str) -> None:
        self._raft(node).campaign(self._network.now)

    def crash(self, node: str) -> None:
        self._network.crash(node)

    def restart(self, node: str) -> None:
        self._network.restart(node)

    def isolate(self, *nodes: str) -> None:
        self._network.isolate(*nodes)

    def cut(self, source: str, target: str) -> None:
        """Drop messages from `source` to `target`."""
        self._network.cut.add((source, target))

    def heal(self) -> None:
        self._network.heal()

    def settle(self) -> None:
        """Deliver messages until none is left, without advancing the clock."""
        self._network.settle()

    def advance(self, milliseconds: str) -> None:
        self._network.advance(int(milliseconds) / 1000)

    def quietly(self, milliseconds: str) -> None:
        """Advance the clock and print only the resulting leader."""
        length = len(self.output)
        self.advance(milliseconds)
        del self.output[length:]
        leaders = [node.id for node in self._network.nodes.values() if self._network.now < node.lease_until_s]
        self.output.append(f"leading: {', '.join(leaders) or 'nobody'}")

    def state(self) -> None:
        """Print each node's role, term, commit index and log."""
        for node in self._network.nodes.values():
            log = node.log.between(node.log.first_index, node.log.last_index)
            base = [f"(up to {node.log.base_index}/{node.log.base_term})"] if node.log.base_index else []
            entries = " ".join([*base, *map(_format_entry, log)])
            self.output.append(
                f"{node.id} {node.role.value} term={node.current_term} commit={node.commit_index} {entries}"
            )

    def _raft(self, name: str) -> Raft:
        return self._network.nodes[name]

    def _try(self, action: Callable[[], object]) -> None:
        try:
            action()
        except (NotLeaderError, MembershipChangeError, TransferError, TransferInProgressError) as error:
            self.output.append(f"refused: {error}")


class _RecordingNetwork(Network):
    """A network that records its messages and state changes."""

    def __init__(self, size: int, output: list[str]) -> None:
        self._output = output
        super().__init__(size)

    def on_effects(self, name: str, effects: Effects) -> None:
        self._output += [f"{name}: {phrase(msgspec.to_builtins(transition))}" for transition in effects.transitions]
        self._output += [f"{name}: {_format_read(ready)}" for ready in effects.reads]
        self._output += [
            f"{message.sender} -x {message.recipient} {_format_message(message)}"
            for message in effects.messages
            if (message.sender, message.recipient) in self.cut
        ]

    def deliver(self, message: AnyMessage) -> None:
        if message.recipient in self.nodes:
            self._output.append(f"{message.sender} -> {message.recipient} {_format_message(message)}")
        super().deliver(message)


def _format_read(ready: ReadReady) -> str:
    if ready.index is None:
        return f"gives up read {ready.ticket}"
    return f"answers read {ready.ticket} once {ready.index} is applied"


def _format_entry(entry: Entry) -> str:
    match entry.kind:
        case EntryKind.COMMAND:
            what = entry.data.decode()
        case EntryKind.NOOP:
            what = "noop"
        case EntryKind.CONFIGURATION:
            configuration = Configuration.from_entry(entry)
            what = ",".join([*configuration.voters, *(f"({name})" for name in configuration.learners)])
    return f"{entry.index}/{entry.term}:{what}"


def _format_message(sent: AnyMessage) -> str:
    """Format a message without its sender, recipient and clock readings."""
    match sent:
        case AppendEntries():
            after = f"after {sent.prev_log_index}/{sent.prev_log_term} commit={sent.leader_commit}"
            what = f"{_format_list(sent.entries)} {after}"
        case AppendEntriesResponse():
            what = f"match={sent.match_index}" if sent.success else f"refused, try {sent.conflict_index}"
        case InstallSnapshot():
            what = f"{sent.last_index}/{sent.last_term} bytes {sent.offset}+{len(sent.data)}/{sent.total}"
        case InstallSnapshotResponse():
            what = f"{sent.last_index} has {sent.offset}"
        case _:
            fields = msgspec.structs.asdict(sent)
            left_out = ("sender", "recipient", "term", "sent_at_s", "lease_s")
            what = " ".join(f"{key}={value}" for key, value in fields.items() if key not in left_out and value != ())
    return f"{type(sent).__name__} term={sent.term} {what}".rstrip()


def _format_list(entries: Sequence[Entry]) -> str:
    return f"[{' '.join(map(_format_entry, entries))}]"
