"""`Body`: the part of a case that says what happens to the cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, ClassVar, NamedTuple, Self

import msgspec

from faults.phrases import counted

MAX_NODES = 9
ClusterSize = Annotated[int, msgspec.Meta(ge=1, le=MAX_NODES)]


class NodeNames(NamedTuple):
    """The nodes to start, and those of them that form the initial configuration."""

    nodes: tuple[str, ...]
    members: tuple[str, ...]

    @classmethod
    def numbered(cls, members: int, spare: int = 0) -> NodeNames:
        """Return the names n1, n2 and so on, with the members first."""
        nodes = tuple(f"n{number}" for number in range(1, members + spare + 1))
        return cls(nodes, nodes[:members])


class Body(
    msgspec.Struct, frozen=True, tag_field="kind", tag=str.lower, forbid_unknown_fields=True, omit_defaults=True
):
    """The part of a case that lists what happens to the cluster: a `Schedule`, `Rounds` or `Steps`."""

    ENTRY: ClassVar[str]
    """The word for one entry, such as "round". Its plural names the field that lists them."""

    @property
    def entries(self) -> Sequence[msgspec.Struct]:
        entries: Sequence[msgspec.Struct] = getattr(self, f"{self.ENTRY}s")
        return entries

    @property
    def size(self) -> str:
        """The number of entries in words, such as "3 rounds"."""
        return counted(len(self.entries), self.ENTRY)

    @property
    def names(self) -> NodeNames:
        raise NotImplementedError

    @property
    def needs(self) -> tuple[str, ...]:
        """The cluster capabilities that the faults listed in this body require, without duplicates."""
        return ()

    def repeated(self, times: int) -> Self:
        """Return a body that runs the entries `times` times in a row."""
        raise NotImplementedError

    def to_json(self) -> bytes:
        """Return JSON with one entry per line, for readable diffs."""
        encode = msgspec.json.encode
        field = f"{self.ENTRY}s"
        head = {name: value for name, value in msgspec.to_builtins(self).items() if name != field}
        lines = b",\n".join(b"  " + encode(entry) for entry in self.entries)
        return b"%s, %s: [\n%s\n]}" % (encode(head).removesuffix(b"}"), encode(field), lines)
