"""An export loses its credentials, and keeps the text around them."""

import pytest

from bench.report.redaction import redact


@pytest.mark.parametrize(
    ("text", "secret"),
    [
        ("postgres://app:REDACTED@db/x", "s3cret"),
        ("redis://:REDACTED@db:6379", "p@ss"),
        ("Authorization: Basic REDACTED", "YTpi"),
        ('{"authorization": ["Basic REDACTED"]}', "YXBwOnMzY3JldA=="),
        ("password=REDACTED, user=app", "ab!defghijkl"),
        ("<td>token=&#34;REDACTED&#34;</td>", "ab&amp;defghijkl"),
    ],
)
def test_credentials_are_replaced(text: str, secret: str) -> None:
    assert redact(text.replace("REDACTED", secret), {}) == text


@pytest.mark.parametrize("text", ["n1@http://a:7001,n2@http://b:7002", "http://a:80/etcd@3.6", '[[{"token":null}]],'])
def test_other_text_stays(text: str) -> None:
    assert redact(text, {}) == text
