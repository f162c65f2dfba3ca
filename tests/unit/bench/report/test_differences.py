"""Two keys or values that differ never look the same: in the terminal, the report, its hover texts and ISSUE.md."""

import html
import random
import re
import unicodedata
from collections.abc import Callable
from pathlib import Path
from typing import ClassVar

import pytest
from markdown_it import MarkdownIt

from bench.checkers.linearizability.calls import violation
from bench.checkers.linearizability.models import Call, register
from bench.cluster.cluster import Cluster
from bench.commands.check.history_file import check_readings
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.secrets import spellings
from bench.core.text.phrases import in_run
from bench.core.timeline import Probed
from bench.core.values import compared_with, quoted, shown
from bench.report import brief, terminal
from bench.report.causes import black_box_causes
from bench.report.export import markdown
from bench.report.export.assembly import export
from bench.report.run_view import view_of
from bench.report.timeline.client_lanes import ClientLanes
from bench.workloads.key_value.requests import Get, Put
from bench.workloads.transactions.checker import MicroAppend
from tests.runs import run_test

PIECES = (
    *(
        "a",
        "b",
        "0",
        "1",
        " ",
        "  ",
        "\t",
        "\n",
        "\u00a0",
        "\u200b",
        "\ufe0f",
        "é",
        "e\u0301",
        "\u0430",
        "...",
        "'",
        '"',
    ),
    *("\\", "\\n", "<b>", "</b>", "&amp;", "&", "__", "*", "`", "````", "![i](u)", "@all", "#1", ":ok:", "no value"),
)
SEEDS = range(300)
MARKDOWN = MarkdownIt().enable(["strikethrough", "table"])


def similar_texts(seed: int) -> list[str]:
    """Return distinct texts, each of which is a few edits away from an earlier one."""
    rng = random.Random(seed)
    alphabet = rng.choice([PIECES, ["x"]])
    texts = [rng.choices(alphabet, k=rng.choice([0, 1, 5, 45, 300]))]
    for _ in range(rng.choice([1, 3, 12])):
        edited = list(rng.choice(texts))
        at = rng.randint(0, len(edited))
        edited[at : at + rng.randint(0, 1)] = rng.choices(PIECES, k=rng.randint(0, 1))
        texts.append(edited)
    return list(dict.fromkeys(map("".join, texts)))


def as_seen(text: str) -> str:
    """Return what a reader can distinguish on a page: no invisible character, and no amount of white space."""
    visible = re.sub("[\u200b\ufe0f]", "", unicodedata.normalize("NFKC", text))
    return " ".join(visible.replace("\u0430", "a").split())


def rendered(source: str) -> str:
    """Return the text of Markdown, which must have no other markup than code."""
    tags = set(re.findall(r"</?(\w+)", page := MARKDOWN.render(source)))
    assert tags <= {"p", "code", "pre", "h1", "h2", "ul", "ol", "li"}
    return html.unescape(re.sub("<[^>]*>", "", page))


class Custom(Request, frozen=True):
    argument: object

    function: ClassVar[str] = "custom"


def operation(request: Request, result: object = None) -> Operation:
    return Operation(0, "n1", request, Response(Outcome.OK, result=result), 1.0, 1.01)


def details(operations: list[Operation]) -> list[str]:
    return list(violation("check", "wrong", *operations).details)


def in_order(operations: list[Operation]) -> tuple[Evidence, list[Operation]]:
    """Return the operations with a client for each, since a violation cites them by client and time."""
    history = [Operation(number, op.node, op.request, op.response, 1.0, 1.01) for number, op in enumerate(operations)]
    return Evidence(tuple(history), {}, ()), history


def events(operations: list[Operation]) -> list[str]:
    evidence, history = in_order(operations)
    text = "\n".join(black_box_causes(violation("check", "wrong", *history), evidence, 2.0).lines(10_000))
    return re.findall(r"client \d+ (.*)", text)


def issue_events(operations: list[Operation]) -> list[str]:
    return [rendered(markdown.inline(line)) for line in events(operations)]


def hover_texts(operations: list[Operation]) -> list[str]:
    evidence, history = in_order(operations)
    clients = ClientLanes(evidence, violation("check", "wrong", *history[:3]), 0.0, 2.0, is_running=False)
    spans = (span for lane in clients.lanes(range(len(clients.background))) for span in lane.spans)
    return [re.sub(r"^client \d+ |, from [\d.]+ to [\d.]+$", "", span.text) for span in spans]


PLACES: dict[str, Callable[[str], Operation]] = {
    "value": lambda text: operation(Put("k", text)),
    "key": lambda text: operation(Get(text)),
    "result": lambda text: operation(Get("k"), text),
    "argument": lambda text: operation(Custom(text)),
    "field of a result": lambda text: operation(Custom(1), {"a": text}),
    "part of a result": lambda text: operation(Custom(1), [1, {"a": text}]),
}


@pytest.mark.parametrize("rendering", [details, events, issue_events, hover_texts])
@pytest.mark.parametrize("place", PLACES)
def test_operations_that_differ_look_different(rendering: Callable[[list[Operation]], list[str]], place: str) -> None:
    for seed in SEEDS[:25]:
        texts = similar_texts(seed)
        lines = rendering(list(map(PLACES[place], texts)))
        assert len(set(map(as_seen, lines))) == len(texts), (seed, lines)


@pytest.mark.parametrize("show", [shown, quoted])
def test_values_that_differ_look_different_and_are_short(show: Callable[[object], str]) -> None:
    for seed in SEEDS:
        texts = similar_texts(seed)
        with compared_with(texts):
            looks = list(map(show, texts))
        assert len(set(map(as_seen, looks))) == len(texts), (seed, looks)
        for text, look in zip(texts, looks, strict=True):
            assert len(look) < 400
            assert re.findall(r"\((\d+) characters", look) == ([str(len(text))] if len(text) > 40 else [])


def test_a_history_file_shows_how_a_read_differs_from_the_write() -> None:
    for seed in SEEDS:
        written, *others = similar_texts(seed)
        for read in others[:1]:
            calls = [Call(0, "write", written, None, 0, 1), Call(0, "read", None, read, 2, 3)]
            text = "\n".join(check_readings([calls], register, 60)[2])
            (wrong,) = re.findall("read: returned (.*), completed", text)
            (legal,) = re.findall("it could have returned (.*)", text)
            assert as_seen(wrong) != as_seen(legal), seed


@pytest.mark.parametrize(("value", "other", "expected"), [("1", 1, "'1'"), ("1", "2", "1"), ("né", "no", "né")])
def test_a_text_has_quotes_only_if_it_needs_them(value: str, other: object, expected: str) -> None:
    with compared_with([value, other]):
        assert shown(value) == expected


def test_a_long_key_differs_from_the_others_of_its_run() -> None:
    keys = [f"{'x' * 50}{name}{'x' * 50}" for name in ("alice", "carol")]
    history = [operation(Put(key, "1")) for key in keys]
    with in_run(history):
        assert "carol" in details(history[1:])[0]


def test_a_value_that_cannot_be_printed_does_not_hide_its_violation() -> None:
    deep: list[object] = []
    for _ in range(5000):
        deep = [deep]
    assert "unprintable: RecursionError" in details([operation(Custom(deep), 10**5000)])[0]


@pytest.mark.parametrize("secret", ["ab  Xk9battery", "contraseña-Xk9", "a\u00a0b'  Xk9\"é"])
def test_every_escaped_form_of_a_secret_is_known_as_one(secret: str) -> None:
    with compared_with([secret, unicodedata.normalize("NFD", secret)]):
        looks = [shown(secret), quoted(secret), str(MicroAppend("k", secret))]
    for look in looks:
        assert any(form in look for form in spellings(secret)), look


def test_a_quoted_value_is_one_piece_of_code_in_markdown() -> None:
    assert markdown.inline("n1<->n2, k = 'a <b> c', n_1 won") == "`n1<->n2`, k = `'a <b> c'`, n_1 won"


def test_any_text_stays_text_in_markdown() -> None:
    for seed in SEEDS:
        for text in similar_texts(seed):
            assert as_seen(rendered(f"- {markdown.inline(text)}")) == as_seen(text)
            assert rendered(markdown.fenced(text)) == f"{text}\n\n"


def test_the_issue_of_a_lost_write_shows_its_difference_as_text_and_its_probes_once(tmp_path: Path) -> None:
    old, new = (f"<b>{'x' * 50}\n````\n{flag}{'x' * 50}![i](u)" for flag in ("true", "false"))

    def lose(cluster: Cluster) -> None:
        cluster.put("__offsets__", old)
        cluster.wait_until_converged()
        with cluster.network.isolated("leader") as leader:
            cluster.client(leader).put("__offsets__", new)
            for _ in range(30):
                probe = cluster.client(leader).get("other")
                cluster.timeline.record(Probed(cluster.now_s, leader, probe.client))
            cluster.wait_for_leader(other_than=leader)

    run = run_test(lose, tmp_path / "runs", backend="simulated", seeded_bug="ack_on_append").stored
    export(run, tmp_path / "export")
    issue = rendered((tmp_path / "export" / "ISSUE.md").read_text())
    view = view_of(run)
    for text in issue, "\n".join(brief.brief(view, terminal.notable(view.results), "")):
        assert all(part in text.partition("\n")[0] for part in ("__offsets__", "<b>", "false", "true"))
    assert issue.partition("Expected")[0].count("probe") == 1
