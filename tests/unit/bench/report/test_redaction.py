"""An export loses its secrets, and keeps its finding."""

import json
import random
import string
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench.api import Cluster, Settings
from bench.backends.live.waiting import wait_until
from bench.core.operations import Invoke
from bench.core.verdict import Verdict, first_violation
from bench.report.export.assembly import export
from bench.report.export.redaction import Redactor
from bench.runs import checking, private_files, store
from bench.runs.manifest import Manifest, RunKind
from tests.exports import all_text
from tests.plans import plan
from tests.runs import run_test

SEEDS = range(12)
AWKWARD = ("", "'", '"', "\\", "<&>", " é ", "%2C,@", "...", "\n", "/var/lib/blue/", "REDACTED-1", "x" * 30)


def as_key(text: str) -> str:
    """Return the text without the control characters, which a key must not have."""
    return text.replace("\n", " ")


def clean(text: str, *secrets: str) -> str:
    return Redactor(text, secrets, {Path("/srv/mine"): "mine"}, {}).clean(text)


@pytest.mark.parametrize(
    ("text", "secret"),
    [
        ("postgres://app:REDACTED-1@db/x", "s3cret"),
        ("redis://:REDACTED-1@db:6379", "p@ss"),
        ("Authorization: Basic REDACTED-1", "YTpi"),
        ('{"authorization": ["Basic REDACTED-1"]}', "YXBwOnMzY3JldA=="),
        ("password=REDACTED-1, user=app", "ab!defghijkl"),
        ("DB_PASS=REDACTED-1, and later only REDACTED-1", "abcdefghijkl"),
        ("-----BEGIN PRIVATE KEY-----\nREDACTED-1\n-----END PRIVATE KEY-----", "MIIEvQIBADANBgkqhkiG9w0B"),
    ],
)
def test_patterns_find_secrets_that_the_bench_was_not_given(text: str, secret: str) -> None:
    assert clean(text.replace("REDACTED-1", secret)) == text


@pytest.mark.parametrize("text", ["n1@http://a:7001,n2@http://b:7002", "http://a:80/etcd@3.6", '[[{"token":null}]],'])
def test_other_text_stays(text: str) -> None:
    assert clean(text) == text


def test_the_pieces_of_a_shortened_secret_are_replaced() -> None:
    assert (
        clean("assert 'a:correct-ho...-staple' == 1", "correct-horse-staple")
        == "assert 'a:REDACTED-1...REDACTED-2' == 1"
    )


def test_a_path_in_a_value_stays_unless_it_is_the_senders() -> None:
    data = [Invoke("put", ("/var/lib/blue/db", "/srv/mine/db")), "'/var/lib/blue/db' in /var/log/mine/n1.log"]
    cleaned = Redactor(data, (), {Path("/srv/mine"): "mine"}, {}).clean(data)
    assert cleaned == [Invoke("put", ("/var/lib/blue/db", "/FOLDER-1/db")), "'/var/lib/blue/db' in /FOLDER-2/n1.log"]


PARTS = st.sampled_from(
    ["abcdefgh", "efghijkl", "abcd", "...", "token=", "REDACTED", "-", "1", "_", "/FOLDER", "/var/a/"]
)


@given(st.sets(st.lists(PARTS, max_size=5).map("".join), min_size=10))
def test_different_texts_stay_different(texts: set[str]) -> None:
    redactor = Redactor(list(texts), ["abcdefgh", "efghijkl"], {Path("/var/a"): "mine"}, {})
    cleaned = set(redactor.clean(list(texts)))
    assert len(cleaned | set(redactor.clean(list(texts)))) == len(texts)
    assert not any("abcdefgh" in text for text in cleaned)


@pytest.mark.parametrize("seed", SEEDS)
def test_no_file_has_a_secret_and_the_anomaly_is_the_same(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(seed)
    words: list[str] = []

    def word() -> str:
        words.append("".join(rng.choices(string.ascii_letters + string.digits, k=rng.randint(9, 40))))
        return words[-1]

    variables = {f"A{number}_TOKEN": word() + rng.choice(AWKWARD) + word() for number in range(3)}

    def text() -> str:
        secret = rng.choice([*variables.values(), f" pg://app:{word()}@db ", f" password={word()} "])
        return rng.choice(AWKWARD) + secret + rng.choice(AWKWARD)

    key = as_key(text())
    old = text()
    new = text() + "new"

    def lose_a_write(cluster: Cluster) -> None:
        cluster.share_keys("shared " + text())
        cluster.put("db_password", word())
        cluster.put(key, old)
        cluster.wait_until(lambda: True, text())
        cluster.wait_until_converged()
        with cluster.network.isolated("leader") as leader:
            cluster.client(leader).put(key, new)
            cluster.put(as_key("other" + text()), text(), among=cluster.others(leader))
        cluster.wait_until_converged()
        assert cluster.read_newest(key) == new, text()

    with monkeypatch.context() as patch:  # The export must not depend on the environment of the run.
        for name, value in variables.items():
            patch.setenv(name, value)
        options: dict[str, Any] = {
            "seeded_bug": "ack_on_append",
            "profile": "default",
            "settings": Settings(client_timeout_s=2),
        }
        name = f"test[{variables['A0_TOKEN']}]"
        run = run_test(lose_a_write, tmp_path / "runs", backend="simulated", name=name, **options)
    with (run.folder / store.LOG).open("a") as log:
        for secret in run.stored.secrets():
            print(f"{run.decisive.at_s:9.4f}  n1  error {json.dumps({'error': secret})} {secret}", file=log)
    assert run.verdict is Verdict.INVALID, run.decisive.reason

    export(run.stored, tmp_path / "bug", with_logs=bool(seed % 2))

    pieces = {word[start : start + 6] for word in words for start in range(len(word) - 5)}
    exported = " ".join(set(all_text(tmp_path / "bug").split()))  # Most words repeat, and no piece has a space.
    assert [piece for piece in pieces if piece in exported] == []
    violation = first_violation(checking.recheck(store.read(tmp_path / "bug")).all)
    assert violation is not None
    assert (violation.verdict, violation.anomaly) == (Verdict.INVALID, run.decisive.anomaly)


def test_a_run_lists_only_the_secrets_that_its_files_have(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("USED_TOKEN", "made-up-used")
    monkeypatch.setenv("UNUSED_TOKEN", "made-up-spare")
    run = run_test(lambda cluster: cluster.put("x", "made-up-used"), tmp_path, backend="simulated")
    assert "made-up-used" in list(run.stored.secrets())
    assert "made-up-spare" not in all_text(run.folder)


def test_a_live_run_lists_a_logged_secret_before_it_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(private_files, "INTERVAL_S", 0.001)
    with store.Recording(tmp_path, Manifest(kind=RunKind.UP, name="up", backend="live", plan=plan(1))) as recording:
        recording.secrets.add(["made-up-spare"])
        (recording.folder / store.LOG).write_text("n1 0.1 INFO log: made-up-late\nn1 0.2 INFO log: ready\n")
        recording.store_secrets()
        recording.secrets.add(["made-up-late"])
        wait_until((recording.folder / private_files.LIST).exists, "the list of secrets")
        assert "made-up-late" in list(recording.stored.secrets())
