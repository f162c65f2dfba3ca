"""Secrets are known by their names, and found by their values."""

import base64
import json
from urllib.parse import quote

import pytest

from bench.core.history import History
from bench.core.operations import Invoke, Outcome, Response
from bench.core.secrets import Secrets, of_arguments, of_settings, of_variables

AWKWARD = "a'b\"c <d>&é/\\+z"


@pytest.mark.parametrize(
    "name", ["DB_PASS", "PGPASSWORD", "MYSQL_PWD", "REDISCLI_AUTH", "AWS_SECRET_ACCESS_KEY", "TOKEN_PROD", "STRIPE_KEY"]
)
def test_a_variable_is_secret_by_its_name(name: str) -> None:
    assert of_variables({name: "made-up-value-of-it"}) == {"made-up-value-of-it"}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("PWD", "/home/somebody/work"),
        ("SSH_AUTH_SOCK", "/run/user/1000/agent"),
        ("DB_PASSWORD_FILE", "/run/secrets/db"),
        ("PROXY_BYPASS", "localhost"),
        ("PARTITION_KEY", "customer"),
        ("TOKEN_TTL", "3600"),
        ("USE_TOKEN", "true"),
        ("POSTGRES_PASSWORD", "password"),
        ("PGPASSWORD", "postgres"),
    ],
)
def test_other_variables_are_not(name: str, value: str) -> None:
    assert of_variables({name: value}) == set()


@pytest.mark.parametrize(
    "arguments",
    [
        ["--requirepass", "s3cret"],
        ["--db-password=s3cret"],
        ["-Dssl.keyStorePassword=s3cret"],
        ["env", "API_TOKEN=s3cret", "app"],
        ["--url", "postgres://app:s3cret@db/x"],
        ["host=db password=s3cret user=app"],
        ["sh", "-c", "exec db --masterauth 's3cret' --no-password --key price --auth md5"],
    ],
)
def test_an_argument_is_secret_by_its_option(arguments: list[str]) -> None:
    assert of_arguments(arguments) == {"s3cret"}


@pytest.mark.parametrize(
    "text", ["requirepass s3cret", "  password: s3cret", "a: {token: s3cret}", '"secret": "s3cret"']
)
def test_a_setting_is_secret_by_its_name(text: str) -> None:
    assert of_settings(f"port 1\n{text}\n# the token: see above\npassword = {{password}}\ntoken=$TOKEN") == {"s3cret"}


@pytest.mark.parametrize(
    "printed",
    [
        AWKWARD,
        repr(AWKWARD),
        repr(AWKWARD.encode()),
        json.dumps(AWKWARD),
        json.dumps(json.dumps({"password": AWKWARD})),
        quote(AWKWARD),
        AWKWARD.encode().hex(),
        *(base64.b64encode(f"{user}:{AWKWARD}".encode()).decode() for user in ("a", "ab", "abc")),
    ],
)
def test_a_secret_is_found_however_a_program_prints_it(printed: str) -> None:
    secrets = Secrets([AWKWARD, "another one"])
    assert "REDACTED" in secrets.hide(printed)
    assert secrets.within(printed.encode()) == {AWKWARD}


def test_a_short_secret_counts_only_as_a_word() -> None:
    assert Secrets(["app"]).hide("app: applied to my_app") == "REDACTED: applied to my_app"


@pytest.mark.parametrize("before", ["\x1b[1;31m", "%3D", "\\r", "\\u003d"])
def test_a_short_secret_is_a_word_after_a_colour_or_an_escape(before: str) -> None:
    assert Secrets(["s3cret"]).hide(f"{before}s3cret") == f"{before}REDACTED"


def test_a_secret_that_is_not_utf8_is_found_in_a_decoded_log() -> None:
    secret = b"caf\xe9-s3cret"
    assert Secrets([secret.decode(errors="surrogateescape")]).hide(secret.decode(errors="replace")) == "REDACTED"


def test_an_expression_in_a_program_is_no_secret() -> None:
    assert of_settings('token = tokens.Next()\npassword = "s3cret"', is_program=True) == {"s3cret"}


@pytest.mark.parametrize("cut", range(3, 10))
def test_a_secret_is_hidden_on_both_sides_of_an_ellipsis(cut: int) -> None:
    secret = "abcabc-xyzxyz"
    hidden = Secrets([secret]).hide_abbreviated(f"abc {secret[:cut]}...{secret[-cut:]} xyz...")
    assert hidden == "abc REDACTED...REDACTED xyz..."


def test_a_secret_that_names_the_project_leaves_its_paths_whole() -> None:
    secrets = Secrets(["webshop"], paths=["/srv/webshop/runs"])
    assert secrets.hide("/srv/webshop/app.py: db://app:webshop@db") == "/srv/webshop/app.py: db://app:REDACTED@db"


def test_a_file_does_not_have_a_short_secret_within_a_word() -> None:
    assert Secrets(["app"]).within(b"applied") == set()


def test_overlapping_secrets_leave_nothing() -> None:
    assert Secrets(["abcdefgh", "efghijkl"]).hide("<abcdefghijkl>") == "<REDACTED>"


def test_a_history_hides_a_secret_in_an_error_but_its_client_gets_the_real_message() -> None:
    history = History(hide=Secrets(["s3cret"]).hide)
    number = history.invoked(0, "n1", Invoke("login"), 0)
    returned = history.completed(number, Response(Outcome.FAILED, "denied", message="not s3cret"), 1)
    assert returned.response.message == "not s3cret"
    assert [op.response.message for op in history] == ["not REDACTED"]


@pytest.mark.parametrize("word", ["postgres", "postgresql", "patroni", "etcd", "mongodb", "cluster"])
def test_a_password_that_names_a_program_is_no_secret(word: str) -> None:
    assert of_variables({"DB_PASSWORD": word, "API_TOKEN": f"{word}42"}) == {f"{word}42"}


@pytest.mark.parametrize(
    ("field", "is_literal"),
    [("{os.environ['PW']}", False), ("{quote(password)}", False), ("{os.getenv('PW','hunter2')}", True)],
)
def test_a_lookup_in_an_f_string_is_no_secret_unless_it_has_a_default(field: str, is_literal: bool) -> None:
    assert bool(of_settings(f'DSN = f"postgres://app:{field}@db/app"', is_program=True)) is is_literal
