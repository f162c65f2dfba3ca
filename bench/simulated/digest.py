"""The digest of a simulated run."""

import hashlib
from collections import deque

import msgspec

RECENT_EVENTS = 2000
"""The length of `RunDigest.recent`. An explanation needs only the events just before a crash."""

DigestEvent = tuple[float, str, object]
"""(time, node, message or other record). It contains no prose, so rewording an error leaves digests unchanged."""


class RunDigest:
    """A running hash over the events of a run. Two runs with the same digest behaved identically."""

    __slots__ = ("_encode", "_hash", "recent")

    def __init__(self) -> None:
        self._encode = msgspec.msgpack.Encoder().encode
        self._hash = hashlib.blake2b(digest_size=16)
        self.recent: deque[DigestEvent] = deque(maxlen=RECENT_EVENTS)
        """Kept so that an explanation can show the message that crashed a node."""

    def note(self, event: DigestEvent) -> None:
        self.recent.append(event)
        self._hash.update(self._encode(event))

    def digest(self) -> str:
        return self._hash.hexdigest()
