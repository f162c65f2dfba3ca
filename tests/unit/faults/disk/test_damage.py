"""Damage to the files of a stopped program."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from faults.disk.damage import DamagedRange, damage_file
from faults.disk.tracked_file import BLOCK_BYTES
from faults.nodes import Damage

RECORDS = b"r" * (2 * BLOCK_BYTES)
LOG = RECORDS + bytes(100 * BLOCK_BYTES)
"""A preallocated log."""


def damage_log(folder: Path, damage: Damage, seed: int) -> tuple[bytes, DamagedRange]:
    (folder / "log").write_bytes(LOG)
    (folder / "lock").touch()
    damaged = damage_file(folder, damage, "*", random.Random(seed))
    assert damaged is not None
    assert damaged.file == "log"
    assert damaged.offset < len(RECORDS)
    return (folder / "log").read_bytes(), damaged


@pytest.mark.parametrize("seed", range(3))
def test_flip_changes_one_bit_of_the_data(tmp_path: Path, seed: int) -> None:
    content, _ = damage_log(tmp_path, Damage.FLIP, seed)
    assert (int.from_bytes(content) ^ int.from_bytes(LOG)).bit_count() == 1


def test_zero_clears_one_block(tmp_path: Path) -> None:
    content, (_, offset, _) = damage_log(tmp_path, Damage.ZERO, 0)
    assert content == LOG[:offset] + bytes(BLOCK_BYTES) + LOG[offset + BLOCK_BYTES :]


def test_truncation_ends_inside_the_data(tmp_path: Path) -> None:
    content, (_, offset, length) = damage_log(tmp_path, Damage.TRUNCATE, 0)
    assert content == LOG[:offset]
    assert length == len(LOG) - offset


def test_seed_determines_the_damage(tmp_path: Path) -> None:
    first, again, other = (damage_log(tmp_path, Damage.FLIP, seed) for seed in (1, 1, 2))
    assert first == again != other


@pytest.mark.parametrize(("pattern", "file"), [("*.wal", "wal/1.wal"), ("1.wal", "wal/1.wal"), ("wal/*", "wal/1.wal")])
def test_file_is_chosen_by_name_or_path(tmp_path: Path, pattern: str, file: str) -> None:
    (tmp_path / "wal").mkdir()
    (tmp_path / "wal/1.wal").write_bytes(b"x")
    (tmp_path / "db").write_bytes(RECORDS)
    assert damage_file(tmp_path, Damage.ZERO, pattern, random.Random(0)) == (file, 0, 1)


def test_files_without_data_and_links_to_elsewhere_are_left_alone(tmp_path: Path) -> None:
    (data := tmp_path / "data").mkdir()
    (tmp_path / "program").write_bytes(RECORDS)
    (data / "link").symlink_to(tmp_path / "program")
    (data / "reserved").write_bytes(bytes(BLOCK_BYTES + 1))
    assert damage_file(data, Damage.FLIP, "*", random.Random(0)) is None
