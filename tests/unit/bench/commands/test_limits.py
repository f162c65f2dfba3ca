"""Input that is too large gets one line, and docs/reference/limits.md states the limits."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from bench.checkers.linearizability.models import Call, Model
from bench.commands.check.command import MAX_HISTORY_BYTES
from bench.commands.check.history_file import check_reading
from bench.control import api
from bench.core.body import MAX_NODES
from bench.core.case import MAX_ENTRIES, Case
from bench.core.files import MAX_JSON_BYTES, MIB, read_at_most
from bench.core.operations import MAX_REQUEST_BYTES
from bench.core.steps import MAX_CLIENTS
from bench.core.user_code.timeouts import TimeLimitError
from bench.core.verdict import Verdict
from bench.pytest_plugin.options import MAX_SEEDS
from bench.replays import case_file
from bench.search import search_result
from bench.systems.config.reading import MAX_FILE_BYTES
from bench.workloads.key_value.linearizability import kv
from bench.workloads.key_value.requests import MAX_KEY_BYTES
from faults.errors import UserError
from node.web import bodies, client_api
from tests.docs import ROOT
from tests.unit.bench.commands.refusals import error_of

ROUND = {"name": "power_loss"}
PAUSE = {"fault": "Pause", "node": "n1", "at_s": 0, "for_s": 1}
ROUNDS = {"kind": "rounds", "rounds": [ROUND] * 2000}
SCHEDULE = {"kind": "schedule", "nodes": ["n1"], "members": ["n1"], "length_s": 1, "faults": [PAUSE] * 200}


def case_of(body: dict[str, Any], **fields: object) -> dict[str, Any]:
    return {"version": 3, "body": body, **fields}


def write(folder: Path, case: dict[str, Any]) -> Path:
    file = folder / "case.json"
    file.write_text(json.dumps(case))
    return file


def huge_file(folder: Path) -> Path:
    file = folder / "huge.json"
    file.touch()
    os.truncate(file, 2048 * MIB)
    return file


@pytest.mark.parametrize("command", ["check", "replay", "shrink"])
def test_a_huge_file_is_refused(command: str, tmp_path: Path) -> None:
    assert "huge.json: too large" in error_of(command, str(huge_file(tmp_path)))


def test_a_huge_file_of_a_run_is_refused(tmp_path: Path) -> None:
    huge_file(tmp_path).rename(tmp_path / "manifest.json")
    assert "manifest.json: too large" in error_of("show", str(tmp_path))


def test_a_huge_file_of_rounds_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.commands.common.cases.fetch_programs", lambda _: None)  # It prints its progress.
    rounds = huge_file(tmp_path).rename(tmp_path / "rounds.py")
    assert "rounds.py: too large" in error_of("explore", "--rounds", str(rounds))


def test_a_huge_search_result_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UserError, match="too large"):
        search_result.read(huge_file(tmp_path))


@pytest.mark.parametrize(("device", "problem"), [("/dev/urandom", "too large"), ("/dev/zero", "not text")])
def test_an_endless_file_is_refused(device: str, problem: str) -> None:
    with pytest.raises(UserError, match=problem):
        read_at_most(Path(device), 2 * MIB)


def test_a_file_at_the_limit_is_read_whole(tmp_path: Path) -> None:
    content = "x".encode("utf-32") * (MIB // 4)
    (tmp_path / "file").write_bytes(content)
    assert read_at_most(tmp_path / "file", 2 * MIB) == content


@pytest.mark.parametrize(
    ("case", "options", "problem"),
    [
        (case_of(ROUNDS | {"repeat": 500}), "", "cannot run 1,000,000 rounds"),
        (case_of(ROUNDS), "--repeat 100", "cannot run 200,000 rounds"),
        (case_of(SCHEDULE), "--repeat 100", "cannot repeat 200 faults 100 times"),
        (case_of({"kind": "steps", "steps": [{"step": "Heal"}] * 100_001}), "", "cannot run 100,001 steps"),
        (case_of(SCHEDULE, found=case_of(ROUNDS | {"repeat": 500})), "", "cannot run 1,000,000 rounds"),
        (case_of(SCHEDULE, found=case_of(SCHEDULE, found=case_of(SCHEDULE))), "", "a 'found' of its own"),
        (
            case_of({"kind": "steps", "steps": [{"step": "StartClients", "clients": 10**9}]}),
            "",
            "clients: Expected `int` <= 1000",
        ),
    ],
)
def test_a_long_case_is_refused(case: dict[str, Any], options: str, problem: str, tmp_path: Path) -> None:
    assert problem in error_of("replay", str(write(tmp_path, case)), *options.split())


def test_a_case_at_the_limit_loads_and_a_longer_one_still_parses(tmp_path: Path) -> None:
    assert case_file.load(write(tmp_path, case_of(ROUNDS | {"repeat": 50}))).body.size == "2000 rounds"
    assert Case.from_json(json.dumps(case_of(ROUNDS | {"repeat": 500})).encode()).body.size == "2000 rounds"


@pytest.mark.parametrize(
    "function", ["bench.commands.check.command.decode", "bench.commands.check.history_file.check_in_one_pass"]
)
def test_a_lack_of_memory_is_one_line(function: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def exhaust(*_: object) -> None:
        raise MemoryError

    monkeypatch.setattr(function, exhaust)
    history = tmp_path / "history.edn"
    history.write_text("{:type :invoke :f :read :process 0}\n{:type :ok :f :read :process 0}")
    assert "out of memory" in error_of("check", str(history))


@pytest.mark.parametrize("model", [kv, Model("mine", None, lambda state, _: state)])
def test_a_time_limit_outside_the_model_is_unknown(model: Model, monkeypatch: pytest.MonkeyPatch) -> None:
    def prepare_for_too_long(*_: object) -> None:
        raise TimeLimitError(11)

    monkeypatch.setattr("bench.checkers.linearizability.checker.prepare", prepare_for_too_long)
    verdict, reason, _ = check_reading([Call(0, "read", None, None, 0, 1)], model, 10)
    assert (verdict, reason) == (Verdict.UNKNOWN, "not decided within 10 s")


@pytest.mark.parametrize(
    ("row", "limit"),
    [
        ("a history", MAX_HISTORY_BYTES),
        ("a case file", MAX_JSON_BYTES),
        ("a system config", MAX_FILE_BYTES),
        *((f"the {entry}s of a", limit) for entry, limit in MAX_ENTRIES.items()),
        ("the seeds", MAX_SEEDS),
        ("the initial nodes", MAX_NODES),
        ("the clients that a step", MAX_CLIENTS),
        ("a key", MAX_KEY_BYTES),
        ("a client's request", MAX_REQUEST_BYTES),
        ("a command", api.MAX_BODY),
        ("the body", client_api.MAX_BODY),
        ("the keys", bodies.MAX_KEYS),
        ("the characters", bodies.MAX_CLIENT_ID),
    ],
)
def test_the_table_of_sizes_equals_the_constants(row: str, limit: int) -> None:
    lines = (ROOT / "docs/reference/limits.md").read_text().splitlines()
    (line,) = (line for line in lines if line.startswith(f"| {row}"))
    number, _, unit = line.split("|")[2].strip().partition(" ")
    assert int(number.replace(",", "")) * {"": 1, "KiB": 1024, "MiB": MIB}[unit] == limit
