"""The rows of the comparison. Each function injects faults, and yields what the programs see."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from tools.network.world import A_TO_B, B_TO_A, World

EVENT_S = 8.0
"""The wait for an expected event. It allows for a busy machine, but ends before Toxiproxy's keepalive at 15 s."""
LONG_SILENCE_S = 18.0
"""A wait that outlasts Toxiproxy's keepalive."""
HEARTBEATS = 60

Steps = Callable[[World], Iterator[str]]


@dataclass(frozen=True)
class Observation:
    steps: Steps
    is_quick: bool
    """Whether it is a default test: it takes a few seconds, and a busy machine does not change its result."""
    known_difference: str
    """The reason why the bench differs from the kernel, if it does."""


OBSERVATIONS: dict[str, Observation] = {}


def observe(name: str, world: World) -> str:
    """Play one observation in a new world, and return its results."""
    with world:
        world.start("a")
        world.start("b")
        return "; ".join(OBSERVATIONS[name].steps(world))


def row(name: str, *, quick: bool = False, differs: str = "") -> Callable[[Steps], Steps]:
    """Register a function as an `Observation`."""

    def register(steps: Steps) -> Steps:
        OBSERVATIONS[name] = Observation(steps, quick, differs)
        return steps

    return register


def _share_of_heartbeats(count: int) -> str:
    words = {0: "none", HEARTBEATS: "all"}.get(count, "a few")
    return f"{words} ({count})"


# Cuts and power


@row("cut: blocking connect")
def blocking_connect(world: World) -> Iterator[str]:
    world.cut()
    yield world.dial(None)


@row("cut: nonblocking connect; far accept", quick=True)
def nonblocking_connect(world: World) -> Iterator[str]:
    world.cut()
    yield world.dial()
    yield world.b.accept()


@row("cut: connect, then heal after 1.5 s", quick=True)
def connect_across_heal(world: World) -> Iterator[str]:
    world.cut()
    world.dial(0)
    time.sleep(1.5)
    world.heal()
    world.a.finish_connect(EVENT_S)
    world.a.send()
    world.b.accept(EVENT_S)
    yield world.b.receive(EVENT_S)


@row("cut: send; both ends read", quick=True)
def send_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.send()
    yield world.a.receive()
    yield world.b.receive()


@row("cut: send without end", quick=True)
def flood_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    yield world.a.flood()


@row("cut: keepalive of the client")
def client_keepalive(world: World) -> Iterator[str]:
    world.establish()
    world.a.set_keepalive()
    world.cut()
    yield world.a.receive(EVENT_S)


@row("cut: keepalive of the server")
def server_keepalive(world: World) -> Iterator[str]:
    world.establish()
    world.b.set_keepalive()
    world.cut()
    yield world.b.receive(EVENT_S)


@row("cut: TCP_USER_TIMEOUT of the client", quick=True)
def client_user_timeout(world: World) -> Iterator[str]:
    world.establish()
    world.a.set_user_timeout()
    world.cut()
    world.a.send()
    yield world.a.receive(EVENT_S)


@row("cut: TCP_USER_TIMEOUT of the server")
def server_user_timeout(world: World) -> Iterator[str]:
    world.establish()
    world.b.set_user_timeout()
    world.cut()
    world.b.send()
    yield world.b.receive(EVENT_S)


@row("cut: peer closes; then heal")
def close_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.close()
    yield world.b.receive()
    world.heal()
    yield world.b.receive(EVENT_S)


@row("cut: peer half-closes", quick=True)
def half_close_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.half_close()
    yield world.b.receive()


@row("cut: peer resets; then heal")
def reset_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.reset()
    yield world.b.receive()
    world.heal()
    yield world.b.receive(LONG_SILENCE_S)


@row("cut: peer resets, heal, keepalive", quick=True)
def keepalive_after_lost_reset(world: World) -> Iterator[str]:
    world.establish()
    world.b.set_keepalive()
    world.cut()
    world.a.reset()
    world.heal()
    yield world.b.receive(EVENT_S)


@row("cut: server killed; then heal", quick=True)
def server_killed_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.kill("b")
    yield world.a.receive()
    world.heal()
    yield world.a.receive(EVENT_S)


@row("cut: client killed", quick=True)
def client_killed_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.kill("a")
    yield world.b.receive()


@row("cut: connect to a killed peer", quick=True)
def connect_to_killed_peer(world: World) -> Iterator[str]:
    world.kill("b")
    world.cut()
    yield world.dial()


@row("cut: power-off, reboot, heal", quick=True)
def reboot_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.power_off("b")
    world.start("b")
    world.heal()
    yield world.a.receive()


@row("heal: idle connection", quick=True)
def idle_across_heal(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    time.sleep(1)
    world.heal()
    yield world.a.receive()


@row("heal: bytes sent in a cut of 0.1 s", quick=True)
def short_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.send()
    time.sleep(0.1)
    world.heal()
    yield world.b.receive(EVENT_S)


@row("heal: bytes sent in a cut of 4 s")
def medium_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.send()
    time.sleep(4)
    world.heal()
    yield world.b.receive(9)


@row("heal: bytes sent in a cut of 15 s")
def long_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.send()
    time.sleep(15)
    world.heal()
    yield world.b.receive(20)


@row("heal: request that was sent and closed", quick=True)
def closed_request(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.a.send()
    world.a.close()
    time.sleep(1)
    world.heal()
    yield world.b.receive(EVENT_S)


@row("heal: request on a connection begun and given up", quick=True)
def abandoned_connect(world: World) -> Iterator[str]:
    world.cut()
    if world.dial(0.5) != "silence":
        world.a.send()
    world.a.close()
    world.heal()
    is_accepted = world.b.accept().startswith("accepted")
    yield world.b.receive() if is_accepted else "nothing"


@row("b->a cut: a connects; b accepts", quick=True)
def connect_without_way_back(world: World) -> Iterator[str]:
    world.cut([B_TO_A])
    yield world.dial()
    yield world.b.accept()


@row("a->b cut: a connects; b accepts")
def connect_without_way_there(world: World) -> Iterator[str]:
    world.cut([A_TO_B])
    yield world.dial()
    yield world.b.accept()


@row("b->a cut: a sends 60 heartbeats in 3 s")
def client_heartbeats(world: World) -> Iterator[str]:
    world.establish()
    world.cut([B_TO_A])
    world.a.send(count=HEARTBEATS, pause_s=0.05)
    yield _share_of_heartbeats(world.b.count_bytes())


@row("a->b cut: b sends 60 heartbeats in 3 s")
def server_heartbeats(world: World) -> Iterator[str]:
    world.establish()
    world.cut([A_TO_B])
    world.b.send(count=HEARTBEATS, pause_s=0.05)
    yield _share_of_heartbeats(world.a.count_bytes())


@row("b->a cut: a's first message after 1 s", quick=True)
def first_message_without_way_back(world: World) -> Iterator[str]:
    world.establish()
    world.cut([B_TO_A])
    time.sleep(1)
    world.a.send()
    yield world.b.receive(EVENT_S)


@row("b->a cut: a's keepalive")
def keepalive_without_way_back(world: World) -> Iterator[str]:
    world.establish()
    world.a.set_keepalive()
    world.cut([B_TO_A])
    yield world.a.receive(EVENT_S)


@row("power-off: client reads", quick=True)
def server_without_power(world: World) -> Iterator[str]:
    world.establish()
    world.power_off("b")
    yield world.a.receive()


@row("power-off: server reads", quick=True)
def client_without_power(world: World) -> Iterator[str]:
    world.establish()
    world.power_off("a")
    yield world.b.receive()


@row("power-off: connect", quick=True)
def connect_without_power(world: World) -> Iterator[str]:
    world.power_off("b")
    yield world.dial()


@row("power-off: keepalive")
def keepalive_without_power(world: World) -> Iterator[str]:
    world.establish()
    world.a.set_keepalive()
    world.power_off("b")
    yield world.a.receive(EVENT_S)


@row("reboot: client only reads")
def read_from_rebooted_server(world: World) -> Iterator[str]:
    world.establish()
    world.power_off("b")
    world.start("b")
    yield world.a.receive(LONG_SILENCE_S)


@row("reboot: server only reads")
def read_from_rebooted_client(world: World) -> Iterator[str]:
    world.establish()
    world.power_off("a")
    world.start("a")
    yield world.b.receive(LONG_SILENCE_S)


@row("reboot: client sends", quick=True)
def send_after_reboot(world: World) -> Iterator[str]:
    world.establish()
    world.power_off("b")
    world.start("b")
    world.a.send()
    yield world.a.receive(EVENT_S)


@row("reboot: keepalive")
def keepalive_after_reboot(world: World) -> Iterator[str]:
    world.establish()
    world.a.set_keepalive()
    world.power_off("b")
    world.start("b")
    yield world.a.receive(EVENT_S)


# Other faults, and none


@row("reject (reset): connect", quick=True)
def connect_under_reset(world: World) -> Iterator[str]:
    world.cut(action="reject with tcp reset")
    yield world.dial()


@row("reject (reset): idle; then send", differs="refuse closes idle connections at once")
def idle_under_reset(world: World) -> Iterator[str]:
    world.establish()
    world.cut(action="reject with tcp reset")
    yield world.a.receive()
    world.a.send()
    yield world.a.receive()


@row("reject (ICMP): connect")
def connect_under_icmp(world: World) -> Iterator[str]:
    world.cut(action="reject")
    yield world.dial()


@row("reject (ICMP): send", differs="refuse closes open connections")
def send_under_icmp(world: World) -> Iterator[str]:
    world.establish()
    world.cut(action="reject")
    world.a.send()
    yield world.a.receive()


@row("kill: read; connect", quick=True)
def killed_server(world: World) -> Iterator[str]:
    world.establish()
    world.kill("b")
    yield world.a.receive(EVENT_S)
    yield world.dial()


@row("pause: keepalive; connect")
def paused_server(world: World) -> Iterator[str]:
    world.establish()
    world.a.set_keepalive()
    os.kill(world.b.pid(), signal.SIGSTOP)
    yield world.a.receive(6)
    yield world.dial()


@row("pause: send without end")
def flood_to_paused_server(world: World) -> Iterator[str]:
    world.establish()
    os.kill(world.b.pid(), signal.SIGSTOP)
    yield world.a.flood()


@row("no fault: peer resets", differs="Toxiproxy passes an RST on as a FIN")
def plain_reset(world: World) -> Iterator[str]:
    world.establish()
    world.b.reset()
    yield world.a.receive()


@row("no fault: response after a half-close", differs="Toxiproxy closes both directions at the first FIN")
def response_after_half_close(world: World) -> Iterator[str]:
    world.establish()
    world.a.send()
    world.a.half_close()
    world.b.count_bytes()
    world.b.send()
    yield world.a.receive()


@row("no fault: getpeername is the dialled address", differs="the peer is the proxy")
def peer_address(world: World) -> Iterator[str]:
    world.establish()
    yield str(tuple(world.a.peer()) == world.addresses["b"])


@row("no fault: the source is the client's host", differs="the peer is the proxy")
def source_address(world: World) -> Iterator[str]:
    world.establish()
    yield str(world.b.peer()[0] == world.addresses["a"].host)


@row("delay 200 ms: connect within 300 ms", differs="a toxic does not delay the handshake")
def delayed_connect(world: World) -> Iterator[str]:
    world.delay(0.2)
    yield world.dial(0.3)


@row("delay 200 ms: one message", quick=True)
def delayed_message(world: World) -> Iterator[str]:
    world.establish()
    world.delay(0.2)
    world.a.send()
    yield world.b.receive(EVENT_S)


@row("delay 200 ms: 4 MB", differs="a toxic does not delay acknowledgements")
def delayed_transfer(world: World) -> Iterator[str]:
    world.establish()
    world.delay(0.2)
    size = 4_000_000
    began_s = time.monotonic()
    with ThreadPoolExecutor(1) as sender:
        sender.submit(world.a.send, size=size)
        received = world.b.count_bytes(EVENT_S, size)
    took_s = time.monotonic() - began_s
    speed = "slow start" if took_s > 1 else "one trip"
    yield f"{speed} ({took_s:.1f} s)" if received == size else "incomplete"
