"""The HTTPS client for configured nodes, and detection of failed handshakes in their logs."""

import contextlib
import re
import socket
import ssl
from base64 import b64encode
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Self
from urllib.parse import unquote, urljoin, urlsplit

from bench.checkers.logs import positions_with
from bench.systems.config.schema import TlsTable
from bench.systems.config.templates import fill
from faults import freezes
from faults.links import Address
from faults.network.http_client import HttpClient, HttpRequest, HttpResponse

HANDSHAKE_TIMEOUT_S = 1.0
MAX_REDIRECTS = 10
REDIRECTS_WITH_BODY = (307, 308)
REDIRECTS = (301, 302, 303, *REDIRECTS_WITH_BODY)
DEFAULT_PORTS = {"http": 80, "https": 443}
HANDSHAKE_ERROR = re.compile(
    r"(?i)x509: |certificate.verify.failed|bad.certificate|unknown.ca\b|certificate.(required|unknown|expired)"
    r"|(provide|return) a certificate|wrong.version.number|record.layer.failure|not look like a TLS handshake"
    r"|HTTP response to HTTPS|HTTP request to an HTTPS|SSLHandshakeException|NotSslRecord|SSL certificate problem"
    r"|invalid peer certificate|self.signed.certificate.in|not match any of DNSNames|alert.handshake.failure"
)
"""The error messages of Go, OpenSSL, Java, Erlang and rustls. A bare EOF is excluded, because port probes cause it."""
HANDSHAKE_KEYWORDS = ("x509", "certificate", "unknown", "wrong", "layer", "handshake", "https", "notssl", "dnsnames")
"""Every match of `HANDSHAKE_ERROR` contains one of these. Looking for them is far faster than the pattern."""


class HandshakeErrors:
    """Tracks failed TLS handshakes in a node's log: the most useful line, and for how long they have occurred."""

    def __init__(self) -> None:
        self.last_line = ""
        self.lasted_s = 0.0
        """The time from the first line to the last."""
        self._first_s: float | None = None

    def scan(self, lines: Sequence[str]) -> None:
        for position in positions_with(HANDSHAKE_KEYWORDS, lines):
            if HANDSHAKE_ERROR.search(lines[position]):
                self._note(lines[position])

    def _note(self, line: str) -> None:
        now_s = freezes.awake_s()
        self._first_s = self._first_s or now_s
        self.lasted_s = now_s - self._first_s
        # The side that rejects a certificate logs the reason, and the other side only that it was rejected.
        if lacks_source_address(line) or not lacks_source_address(self.last_line):
            self.last_line = line


def lacks_source_address(error: str) -> bool:
    """Return whether a TLS error says that a certificate lacks 127.0.0.1, the source address of the bench's proxies."""
    is_about_names = re.search(r"(?i)valid for|SANs?\b|match|alternative name", error)
    return bool(is_about_names and re.search(r"127\.0\.0\.1(?![:\d])", error))


class TlsFileError(OSError):
    """A file of `[tls]` is missing or has the wrong content."""


class Tls(NamedTuple):
    """The paths of the PEM files for TLS connections to one node. Without `ca`, the node may have any certificate.

    The names in a certificate are never checked, because the bench chooses the addresses.
    """

    ca: str = ""
    cert: str = ""
    key: str = ""

    @classmethod
    def of(cls, table: TlsTable, folder: Path, fields: Mapping[str, str]) -> Self:
        """Build a node's TLS settings from `table` and its template `fields`. Relative paths begin at `folder`."""
        templates = (table.ca, table.cert, table.key)
        return cls(*(str(folder.absolute() / fill(path, fields)) if path else "" for path in templates))

    def context(self) -> ssl.SSLContext:
        """Build a client SSL context. Rereads the PEM files, which a node may create late. Raises TlsFileError."""
        for key, path in self._asdict().items():
            if path and not Path(path).is_file():
                raise TlsFileError(f"tls.{key} is {path}, which is not there")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED if self.ca else ssl.CERT_NONE
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # `ca` may be an intermediate authority.
        try:
            if self.ca:
                context.load_verify_locations(self.ca)
        except OSError as error:
            raise TlsFileError(f"tls.ca is {self.ca}, which is not a readable PEM certificate") from error
        try:
            if self.cert:
                context.load_cert_chain(self.cert, self.key or None, password="")  # None would prompt for one.
        except OSError as error:
            raise TlsFileError(f"tls.cert is {self.cert}, which is not PEM or lacks its unencrypted key") from error
        return context

    def curl_options(self, node: Address, host: str) -> list[str]:
        """Return curl's TLS options for the node listening at `node`, when the URL has the IP address `host`."""
        # curl cannot verify the CA without also verifying the host name.
        options = ["--cacert", self.ca] if ("IP Address", host) in self._names_of(node) else ["--insecure"]
        if self.cert:
            options += ["--cert", self.cert]
        if self.key:
            options += ["--key", self.key]
        return options

    def _names_of(self, node: Address) -> tuple[object, ...]:
        """Return the (type, name) pairs in the certificate at `node`, or () unless `ca` is set and has signed it."""
        with contextlib.suppress(OSError), self.connect(node) as connection:
            certificate = connection.getpeercert() or {}
            return tuple(certificate.get("subjectAltName", ()))
        return ()

    def connect(self, address: Address) -> ssl.SSLSocket:
        """Return a TLS connection to `address`. Raises OSError if connecting or the handshake fails."""
        context = self.context()
        with socket.create_connection(address, HANDSHAKE_TIMEOUT_S) as connection:
            return context.wrap_socket(connection)


def request_url(tls: Tls, method: str, url: str, body: object, timeout_s: float) -> HttpResponse:
    """Send an HTTP(S) request, follow redirects, and return the last response. Raises OSError if there is none.

    This avoids `requests`, which cannot check a certificate's CA without its names, and warns if it checks neither.
    """
    for _ in range(MAX_REDIRECTS):
        parts = urlsplit(url)
        path = f"{parts.path or '/'}?{parts.query}".removesuffix("?")
        login = {}
        if parts.username:
            credentials = unquote(f"{parts.username}:{parts.password or ''}")
            login["Authorization"] = f"Basic {b64encode(credentials.encode()).decode()}"
        headers, content = HttpRequest(method, path, body, login).encode()
        client = HttpClient(address_of(url), timeout_s, tls.context if parts.scheme == "https" else None)
        with contextlib.closing(client):
            response = client.request(method, path, content, headers)
        if "location" not in response.headers or response.status_code not in REDIRECTS:
            return response
        url = urljoin(url, response.headers["location"])
        if response.status_code not in REDIRECTS_WITH_BODY:
            method = "GET"
            body = None
    raise ConnectionError(f"more than {MAX_REDIRECTS} redirects")


def address_of(url: str) -> Address:
    """Return a URL's host and port, by default that of HTTP or HTTPS. Raises OSError if it has no valid port."""
    parts = urlsplit(url)
    try:
        return Address(parts.hostname or "", parts.port or DEFAULT_PORTS[parts.scheme])
    except (ValueError, KeyError) as error:
        raise OSError(f"{url} is not an HTTP URL") from error
