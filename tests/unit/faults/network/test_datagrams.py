"""The relay carries datagrams and their responses, unless their link drops them."""

import contextlib
import queue
import socket
from collections.abc import Iterator

import pytest

from bench.backends.live.ports import Ports
from faults.errors import UserError
from faults.links import LOCALHOST, Address, Link, Route
from faults.network import datagrams
from faults.network.datagrams import DatagramRelay

LINK = Link("a", "b")
TIMEOUT_S = 30


class Network(contextlib.ExitStack):
    """A target behind a relay that drops the datagrams of the links in `cut`."""

    def open(self) -> None:
        self.cut: set[Link] = set()
        self.dropped = queue.SimpleQueue[Link]()
        self.target = self.new_socket()
        ports = self.enter_context(contextlib.closing(Ports()))
        self.route = Route(LINK, ports.first_free(30000), Address(*self.target.getsockname()))
        self.relay = self.enter_context(contextlib.closing(DatagramRelay(self.drops)))
        self.relay.add_route(self.route)

    def drops(self, link: Link, _port: str) -> bool:
        is_cut = link in self.cut
        if is_cut:
            self.dropped.put(link)
        return is_cut

    def new_socket(self) -> socket.socket:
        new = self.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        new.settimeout(TIMEOUT_S)
        new.bind((LOCALHOST, 0))
        return new

    def new_sender(self) -> socket.socket:
        sender = self.new_socket()
        sender.connect(self.route.listen)
        return sender

    def echo(self) -> None:
        self.target.sendto(*self.target.recvfrom(100))


@pytest.fixture
def network() -> Iterator[Network]:
    with Network() as opened:
        opened.open()
        yield opened


@pytest.mark.parametrize("link", [LINK, LINK.reverse], ids=str)
def test_each_direction_obeys_its_own_link(link: Link, network: Network) -> None:
    sender = network.new_sender()
    network.cut.add(link)
    sender.send(b"lost")
    if link != LINK:
        network.echo()
    assert network.dropped.get(timeout=TIMEOUT_S) == link
    network.cut.clear()
    sender.send(b"healed")
    network.echo()
    assert sender.recv(100) == b"healed"


def test_each_sender_gets_its_own_responses_however_many_there_are(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(datagrams, "MAX_SENDERS", 2)
    senders = [network.new_sender() for _ in range(3)]
    for number, sender in enumerate(senders * 2):
        sender.send(bytes([number]))
        network.echo()
        assert sender.recv(100) == bytes([number])


def test_a_port_that_is_taken_is_an_error(network: Network) -> None:
    with pytest.raises(UserError, match="cannot listen on UDP"):
        network.relay.add_route(network.route)
