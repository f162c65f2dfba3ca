"""The identity of the code that a test or a case ran. All contents are hashes, so a run reveals no source code."""

import hashlib
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple, Self

import msgspec

from faults.phrases import some_of

LABEL_VARIABLE = "BENCH_BUILD"
LINE_HASH_CHARS = 4
ABSENT = "absent"
"""In `Build.sources`, the state of a conftest.py that does not exist."""
UNLISTED = "unlisted"
"""The `Build.changes` of an exported case whose project had some."""


class _Table(NamedTuple):
    """The states of one kind of files in two builds, by name."""

    own: Mapping[str, str]
    other: Mapping[str, str]

    def differing(self) -> list[str]:
        return [name for name in sorted({*self.own, *self.other}) if self.own.get(name) != self.other.get(name)]


class Build(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Everything that the bench can see of what makes a test pass or fail, apart from timing."""

    commit: str = ""
    """Empty outside a Git repository."""
    base: str = ""
    """The commit to which `changes` refer, if that is not `commit`.

    A replay takes the failure's commit. Two builds with the same files are then equal, whatever has been committed.
    """
    changes: dict[str, str] | str = {}
    """Git's ID of each tracked file that differs from the base. An older run has one hash for all of them."""
    git_error: str = ""
    """Why the tracked files are unknown, although the project is in a repository."""
    system: str = ""
    """The system's name without paths, with its seeded bug."""
    programs: dict[str, str] = {}
    """A hash of the system's options, and of each of its config, client and program files, by the file's name."""
    sources: dict[str, str] = {}
    """A hash of each of the project's modules that pytest has imported, each spawned application, and the rounds."""
    lines: dict[str, str] = {}
    """Short hashes of the lines of those files. They show that an edit was undone, even if another one was made."""
    bench: str = ""
    """A hash of the bench, which includes the bundled node."""
    label: str = ""
    """The user's name for a change that is in none of the above, from `LABEL_VARIABLE`."""

    def __hash__(self) -> int:
        return hash((self.commit, self.system, self.bench))

    def with_seeded_bug(self, name: str | None) -> Self:
        return msgspec.structs.replace(self, system=f"{self.system} with {name}") if name else self

    def without_lines(self) -> Self:
        return msgspec.structs.replace(self, lines={})

    def without_files(self) -> Self:
        """Return a copy without any file's name or hash, with which a reader could test guesses for a secret."""
        changes = UNLISTED if self.changes else self.changes
        return msgspec.structs.replace(self, changes=changes, git_error="", programs={}, sources={}, lines={})

    @property
    def title(self) -> str:
        """A phrase such as "commit 1a2b3c4d with uncommitted changes", or "" without a commit and a label."""
        parts = [f"commit {self.commit[:12]}"] if self.commit else []
        if self.commit and self.changes and not self.base:
            parts.append("with uncommitted changes")
        if self.label:
            parts.append(f"(build {self.label})" if parts else f"build {self.label}")
        return " ".join(parts)

    def for_export(self) -> Self:
        """Return a copy that has hashes in place of the names of the project's files."""
        sources = {_hash_of(name): digest for name, digest in self.sources.items()}
        changes = self.changes
        if isinstance(changes, dict):
            changes = {_hash_of(name): digest for name, digest in changes.items()}
        return msgspec.structs.replace(self, sources=sources, changes=changes, lines={})

    def differences(self, old: "Build", written: Collection[str] = ()) -> list[str]:
        """Return a phrase for each part that differs from `old`. The tracked files that a test has `written` do not."""
        tables = _tables(self, old, written)
        phrases = []
        has_same_tree = "tracked" in tables and not tables["tracked"].differing()
        if self.commit and old.commit and self.commit != old.commit and not has_same_tree:
            phrases.append(f"the commit ({old.commit[:8]} then, {self.commit[:8]} now)")
        if self.system != old.system:
            phrases.append(f"the system ({old.system} then, {self.system} now)")
        phrases += [name for table in tables.values() for name in table.differing()]
        if self.bench != old.bench:
            phrases.append("the bench's own code")
        if self.label != old.label:
            phrases.append(LABEL_VARIABLE)
        return list(dict.fromkeys(phrases))

    def restored(self, failed: "Build", edited: "Build", written: Collection[str] = ()) -> list[str]:
        """Return the files that differ between the `failed` and the `edited` build, and are here as in `failed` again.

        A file with further changes counts too, if it has all lines again that the edit had removed.
        """
        names = ["the system"] if edited.system != failed.system == self.system else []
        now = _tables(self, failed, written)
        for kind, then in _tables(edited, failed, written).items():
            for name in then.differing() if kind in now else ():
                is_known = kind != "sources" or name in now[kind].own
                if is_known and now[kind].own.get(name) == now[kind].other.get(name):
                    names.append(name)
        for name in sorted(self.lines.keys() & failed.lines.keys() & edited.lines.keys()):
            if failed.lines[name] != edited.lines[name]:
                removed = _lines_of(failed, name) - _lines_of(edited, name)
                if removed and removed <= _lines_of(self, name):
                    names.append(name)
        return list(dict.fromkeys(names))

    def describe(self) -> str:
        """Return a phrase that lists what a comparison with this build sees."""
        tracked = ["the files that Git tracks"] if self.commit else []
        sources = [name for name, state in self.sources.items() if state != ABSENT]
        return some_of([*tracked, *self.programs, *sources, "the bench's own code"], 8)


def _tables(own: Build, old: Build, written: Collection[str]) -> dict[str, _Table]:
    """Return each kind of files that both builds have recorded in a comparable way."""
    tables = {}
    if own.system == old.system and old.programs:
        tables["programs"] = _Table(own.programs, old.programs)
    sources = dict(_with_names(old.sources, own.sources))
    shared = own.sources.keys() & sources.keys()  # A whole suite imports more modules than one of its tests.
    tables["sources"] = _Table(_only(own.sources, shared), _only(sources, shared))
    has_same_base = own.commit and (own.base or own.commit) == (old.base or old.commit)
    if has_same_base and isinstance(own.changes, dict) and isinstance(old.changes, dict):
        changes = dict(_with_names(old.changes, [*own.changes, *written]))
        counted = {*own.changes, *changes}.difference(written)
        tables["tracked"] = _Table(_only(own.changes, counted), _only(changes, counted))
    return tables


def _lines_of(build: Build, name: str) -> set[str]:
    hashes = build.lines[name]
    return {hashes[start : start + LINE_HASH_CHARS] for start in range(0, len(hashes), LINE_HASH_CHARS)}


def _only(states: Mapping[str, str], names: Collection[str]) -> dict[str, str]:
    return {name: state for name, state in states.items() if name in names}


def _with_names(states: Mapping[str, str], names: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the items of `states`, which may be from an export, with each of the `names` in place of its hash."""
    by_hash = {_hash_of(name): name for name in names if name not in states}
    return ((by_hash.get(name, name), state) for name, state in states.items())


def _hash_of(name: str) -> str:
    return hashlib.blake2b(repr([name]).encode(), digest_size=8).hexdigest()
