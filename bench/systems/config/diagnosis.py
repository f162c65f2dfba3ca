"""Detection of setup mistakes that keep a new cluster from starting: wrong addresses and failed TLS handshakes.

Waiting fixes none of them, so the start fails early. A healthy cluster can have the same symptoms briefly, so each must
persist before it is reported.
"""

import contextlib
import re
import ssl
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from typing import NamedTuple

import psutil

from bench.systems.config.definition import Definition
from bench.systems.config.node import ConfiguredNode
from bench.systems.config.tls import HANDSHAKE_ERROR, Tls, TlsFileError, lacks_source_address
from faults import freezes
from faults.host import host
from faults.links import LOCALHOST, Address
from faults.network.http_client import HttpClient

INTERVAL_S = 2.0
"""The interval between checks. Most clusters start before the first one."""
CONCLUSIVE_S = 1.0
"""How long a conclusive symptom must persist."""
INCONCLUSIVE_S = 10.0
"""How long any other symptom must persist, before the timeout scale is applied."""
PROBE_TIMEOUT_S = 0.5
BUSY_SHARE = 0.2
"""The share of a core above which a cluster counts as still starting, so that it may yet open its ports."""
MAX_QUOTED_CHARS = 300
TLS_ADVICE = "make both sides use TLS, with certificates that the other trusts"
CLIENT_USES_TLS = re.compile(rb"(?i)ssl|tls|https")


class Symptom(NamedTuple):
    subject: tuple[str, str]
    """The node and the kind of symptom, which stay the same while the message's details change."""
    message: str
    must_last_s: float


class Diagnosis:
    """Detects system config mistakes during a cluster's first start. `nodes` has each node's latest process."""

    def __init__(self, definition: Definition, nodes: Mapping[str, ConfiguredNode], wait_factor: float) -> None:
        self._definition = definition
        self._nodes = nodes
        self._inconclusive_s = INCONCLUSIVE_S * wait_factor
        self._checked_s = freezes.awake_s()
        self._cpu_s = 0.0
        self._since_s: dict[tuple[str, str], float] = {}
        """The time at which each symptom appeared."""
        self._working: set[tuple[Address, Tls | None]] = set()
        """The HTTP endpoints that have responded, and get no further probe."""
        self.last_reason = ""
        """The latest error of the bench's own startup requests."""

    def find_mistake(self) -> str:
        """Describe a wrong address or TLS setting that has persisted, or return "". Rate-limited, so cheap to poll."""
        elapsed_s = freezes.awake_s() - self._checked_s
        if elapsed_s < INTERVAL_S:
            return ""
        previous_cpu_s = self._cpu_s
        self._cpu_s = sum(map(_cpu_s, self._running()))
        symptoms = list(self._symptoms(is_busy=self._cpu_s - previous_cpu_s > BUSY_SHARE * elapsed_s))
        now_s = freezes.awake_s()
        self._checked_s = now_s
        self._since_s = {symptom.subject: self._since_s.get(symptom.subject, now_s) for symptom in symptoms}
        lasting = (symptom for symptom in symptoms if now_s - self._since_s[symptom.subject] >= symptom.must_last_s)
        return next((symptom.message for symptom in lasting), "")

    def likely_mistake(self) -> str:
        """Describe the first sign of a config mistake, however brief, or return "". Call this after a start timeout."""
        messages = [symptom.message for symptom in self._symptoms(is_busy=False)]
        messages += filter(None, map(self._unexpected_tls, self._running()))
        messages += [_failed_handshakes(node) for node in self._running() if node.handshake_errors.last_line]
        return messages[0] if messages else ""

    def _running(self) -> list[ConfiguredNode]:
        return [node for node in list(self._nodes.values()) if node.process.alive]

    def _symptoms(self, *, is_busy: bool) -> Iterator[Symptom]:
        nodes = self._running()
        for node in nodes:
            yield from self._wrong_addresses(node, is_busy=is_busy)
            for address, tls in node.http_endpoints():
                yield from self._failed_probe(node, address, tls)
        for node in nodes:
            if node.handshake_errors.lasted_s >= self._inconclusive_s:
                yield Symptom((node.name, "log"), _failed_handshakes(node), 0.0)
        if HANDSHAKE_ERROR.search(self.last_reason):
            message = f"the TLS handshake with a node fails: {self.last_reason}; {TLS_ADVICE}"
            yield Symptom(("", "request"), message, self._inconclusive_s)

    # Addresses

    def _wrong_addresses(self, node: ConfiguredNode, *, is_busy: bool) -> Iterator[Symptom]:
        listeners = node.listeners()
        ports = node.plan.ports
        closed = {name: address for name, address in ports.items() if not host.is_listening(address)}
        for name, address in closed.items():
            if other_hosts := [listener for listener in listeners if listener.port == address.port]:
                yield Symptom((node.name, name), self._listens_elsewhere(node, name, other_hosts), CONCLUSIVE_S)
        if is_busy:
            return
        assigned = {address.port for address in ports.values()}
        unassigned = [listener for listener in listeners if listener.port not in assigned]
        for name in self._missing_ports(node, closed):
            if elsewhere := unassigned if node.is_given_port(name) else listeners:
                message = self._listens_elsewhere(node, name, elsewhere)
                yield Symptom((node.name, f"{name} elsewhere"), message, self._inconclusive_s)

    def _missing_ports(self, node: ConfiguredNode, closed: Mapping[str, Address]) -> Iterator[str]:
        """Yield the names of required ports among `closed`, the ports on which the node is not listening.

        Not all ports are required, because some systems open certain ports only on the leader.
        """
        config = node.config
        client_port = config.first_port_for("clients")
        has_clients = node.name not in config.without_clients
        if client_port in closed and has_clients and (config.client or config.http_requests):
            yield client_port
        if not node.has_started():
            yield from (name for name, address in closed.items() if str(address) in node.ready_check)
        peer_ports = [name for name in node.plan.ports if config.ports[name] == "peers" and node.is_given_port(name)]
        if set(peer_ports) <= set(closed):
            yield from peer_ports[:1]

    def _listens_elsewhere(self, node: ConfiguredNode, port: str, listeners: list[Address]) -> str:
        actual = ", ".join(map(str, listeners))
        problem = f"{node.name} listens at {actual}, and not at {{{port}}}, which is {node.plan.ports[port]}"
        return self._definition.at("command", f"{problem}; give the program that host and port")

    # Handshakes

    def _failed_probe(self, node: ConfiguredNode, address: Address, tls: Tls | None) -> Iterator[Symptom]:
        if (address, tls) in self._working or not host.is_listening(address):
            return
        where = f"{node.name} at {address}"
        subject = (node.name, str(address))
        try:
            status = _get(address, tls)
        except TlsFileError as error:  # An action may yet create the file.
            message = f"{error}; correct the path, or create the file in `prepare`"
            yield Symptom((node.name, "file"), self._definition.at("tls", message), self._inconclusive_s)
            return
        except OSError as error:
            problem = _why_https_fails(address, tls, error) if tls else _why_http_fails(address, error)
        else:
            # Many HTTPS servers respond to plain HTTP with this status.
            problem = _why_http_fails(address) if tls is None and status == HTTPStatus.BAD_REQUEST else ""
            if not problem:
                self._working.add((address, tls))
        if problem:
            yield Symptom(subject, self._definition.at("tls", f"{where} {problem}"), CONCLUSIVE_S)

    def _unexpected_tls(self, node: ConfiguredNode) -> str:
        """Return advice if the node's client port speaks TLS but the client file seems not to, or else "".

        The probe sends a TLS handshake, which can disturb a server that expects another protocol.
        """
        client = self._definition.client
        if client is None or CLIENT_USES_TLS.search(client.file.read_bytes()) or not _speaks_tls(node.plan.listen):
            return ""
        return f"{node.name} at {node.plan.listen} speaks TLS; enable TLS in `connect` of {client.file.name}"


def _get(address: Address, tls: Tls | None) -> int:
    """Return the HTTP status of ``GET /``, over HTTPS if `tls` is given. Raises OSError if the request fails."""
    with contextlib.closing(HttpClient(address, PROBE_TIMEOUT_S, tls.context if tls else None)) as client:
        return client.request("GET", "/").status_code


def _is_alert(error: OSError) -> bool:
    return isinstance(error, ssl.SSLError) and "ALERT" in str(error)


def _speaks_tls(address: Address) -> bool:
    try:
        Tls().connect(address).close()
    except OSError as error:
        return _is_alert(error)
    return True


def _why_http_fails(address: Address, error: OSError | None = None) -> str | None:
    if isinstance(error, TimeoutError) or not _speaks_tls(address):
        return None
    advice = "add a [tls] table and write https:// in whole URLs, or turn off TLS on that port"
    return f"speaks TLS, but the bench sends plain HTTP; {advice}"


def _why_https_fails(address: Address, tls: Tls, error: OSError) -> str | None:
    if isinstance(error, ssl.SSLCertVerificationError):
        advice = "set tls.ca to the authority that signed it, or omit tls.ca to accept any"
        return f"has a certificate that the bench does not trust: {error.verify_message}; {advice}"
    if _is_alert(error):
        alert = str(getattr(error, "reason", error)).lower().replace("_", " ")
        if tls.cert:
            return f"refuses the TLS handshake: {alert}; set tls.cert to a client certificate that the node trusts"
        return f"refuses the TLS handshake without a client certificate: {alert}; set tls.cert and tls.key"
    with contextlib.suppress(OSError):
        if not _speaks_tls(address) and _get(address, None) != HTTPStatus.BAD_REQUEST:
            return "speaks plain HTTP, but the bench sends TLS; remove [tls] or https://, or turn on the node's TLS"
    return None


def _failed_handshakes(node: ConfiguredNode) -> str:
    line = node.handshake_errors.last_line
    quoted = repr(line[:MAX_QUOTED_CHARS])
    if lacks_source_address(line):
        problem = f"{node.name} rejects a certificate that lacks {LOCALHOST}, the source address of all connections"
        return f"{problem}: {quoted}; add IP:{LOCALHOST} to the names in each node's certificate"
    return f"the TLS handshakes of {node.name} fail: {quoted}; {TLS_ADVICE}"


def _cpu_s(node: ConfiguredNode) -> float:
    total_s = 0.0
    for pid in node.process.pids():
        with contextlib.suppress(psutil.Error):
            times = psutil.Process(pid).cpu_times()
            total_s += times.user + times.system + times.children_user + times.children_system
    return total_s
