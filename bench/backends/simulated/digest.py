"""The digest of a simulated run."""

import hashlib

import msgspec

DigestEvent = tuple[float, str, object]
"""(time, node, message or other record). It contains no prose, so rewording an error leaves digests unchanged."""


class RunDigest:
    """A running hash over the events of a run. Two runs with the same digest behaved identically."""

    __slots__ = ("_encode", "_hash")

    def __init__(self) -> None:
        self._encode = msgspec.msgpack.Encoder().encode
        self._hash = hashlib.blake2b(digest_size=16)

    def note(self, event: DigestEvent) -> None:
        self._hash.update(self._encode(event))

    def digest(self) -> str:
        return self._hash.hexdigest()
