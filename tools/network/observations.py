"""The rows of the comparison. Each function injects faults, and yields what the programs see."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from tools.network.world import A_TO_B, B_TO_A, IDLE_S, World

EVENT_S = 8.0
"""The wait for an expected event. It allows for a busy machine, but ends before Toxiproxy's keepalive at 15 s."""
LONG_SILENCE_S = 18.0
"""A wait that outlasts Toxiproxy's keepalive."""
HEARTBEATS = 60
MANY_CHUNKS = 400
"""26 MB, which is more than the sockets between the hosts hold."""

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
    """Run one observation in a new world, and return its results."""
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


@row("cut: paused server resumes; then heal")
def paused_behind_cut(world: World) -> Iterator[str]:
    world.establish()
    pid = world.b.pid()
    os.kill(pid, signal.SIGSTOP)
    world.a.send()
    time.sleep(IDLE_S)
    world.cut()
    world.a.send()
    os.kill(pid, signal.SIGCONT)
    yield f"{world.b.count_bytes()} byte"
    world.heal()
    yield f"{world.b.count_bytes(EVENT_S, 1)} byte"


@row("cut: megabytes are unread")
def unread_before_cut(world: World) -> Iterator[str]:
    world.establish()
    world.a.begin_stream(MANY_CHUNKS)
    time.sleep(1)
    world.cut()
    count = world.b.count_bytes(1)
    yield f"{'under' if count < 1e6 else 'over'} 1 MB arrive ({count})"


@row("cut: restart, heal; old and new connection")
def restart_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.cut()
    world.kill("b")
    world.start("b")
    world.heal()
    world.a.send()
    result = world.a.receive(EVENT_S)
    yield "ends" if result.startswith(("EOF", "ECONNRESET")) else result
    yield world.dial(EVENT_S)


@row("cut: 600 connections; then heal")
def many_connections(world: World) -> Iterator[str]:
    world.b.serve_echoes()
    count = world.a.connect_many(*world.addresses["b"], 600, EVENT_S)
    world.cut()
    world.a.send_on_all()
    yield f"{world.b.echoed_bytes(1, 0.5)} requests"
    world.heal()
    yield f"{world.b.echoed_bytes(count, EVENT_S)} requests"


@row("cut: short connections while the link flaps")
def flapping(world: World) -> Iterator[str]:
    world.b.serve_echoes()
    results: set[str] = set()
    with ThreadPoolExecutor(1) as client:
        for _ in range(20):
            pings = client.submit(world.a.ping, *world.addresses["b"], 5, 0.15)
            world.cut()
            time.sleep(0.2)
            world.heal()
            results.update(pings.result())
    yield " and ".join(sorted(results))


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


# A full accept queue


def _fill_accept_queue(world: World) -> int:
    """Make b a stuck server with room for three connections, and return how many of six attempts succeed."""
    world.b.listen(2)
    return world.a.connect_many(*world.addresses["b"], 6, 0.5)


@row("full queue: six connects")
def connects_to_full_queue(world: World) -> Iterator[str]:
    yield f"{_fill_accept_queue(world)} succeed"


@row("full queue: connect; the server wakes up", quick=True)
def connect_until_there_is_room(world: World) -> Iterator[str]:
    _fill_accept_queue(world)
    yield world.dial(0.5)
    world.b.serve_echoes()
    yield world.a.finish_connect(EVENT_S)


@row("full queue: the server wakes up in a cut", quick=True)
def full_queue_in_cut(world: World) -> Iterator[str]:
    _fill_accept_queue(world)
    world.cut()
    world.a.send_on_all()
    world.b.serve_echoes()
    yield f"{world.b.echoed_bytes(1, 3)} requests"
    yield f"{world.a.count_readable()} responses"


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


@row("no fault: the source is the client's port", differs="the peer is the proxy")
def source_port(world: World) -> Iterator[str]:
    world.establish()
    yield str(world.b.peer()[1] == world.a.own_port())


@row("no fault: connect leaves its address unchanged", differs="the interceptor writes the proxy's address there")
def unchanged_sockaddr(world: World) -> Iterator[str]:
    yield str(world.a.keeps_sockaddr(*world.addresses["b"]))


@row("no fault: nonblocking connect to a closed port", differs="the interceptor refuses it at once")
def connect_to_closed_port(world: World) -> Iterator[str]:
    world.b.close_port()
    yield world.dial()


@row("no fault: connect just before and after listen")
def connect_around_listen(world: World) -> Iterator[str]:
    world.b.close_port()
    yield world.dial(None)
    world.b.listen()
    yield world.dial(None)
    yield world.b.accept(EVENT_S)


@row("no fault: 500 short connections")
def short_connections(world: World) -> Iterator[str]:
    world.b.serve_echoes()
    yield " and ".join(world.a.ping(*world.addresses["b"], 500, EVENT_S))


@row("limit: ends in a cut, behind megabytes")
def limit_ends_in_cut(world: World) -> Iterator[str]:
    world.establish()
    world.limit(100)
    world.a.begin_stream(MANY_CHUNKS)
    with ThreadPoolExecutor(1) as receiver:
        result = receiver.submit(world.b.check_stream, MANY_CHUNKS)
        time.sleep(1)
        world.cut()
        world.speed_up()
        time.sleep(6)
        world.heal()
    yield result.result()


@row("delay 50 ms: a cut in the middle of megabytes")
def cut_of_delayed_stream(world: World) -> Iterator[str]:
    world.establish()
    world.delay(0.05)
    chunks = 60
    world.a.begin_stream(chunks)
    with ThreadPoolExecutor(1) as receiver:
        result = receiver.submit(world.b.check_stream, chunks)
        world.cut()
        time.sleep(1)
        world.heal()
    yield result.result()


@row("delay 5 ms: ends while the receiver does not read")
def delay_ends_before_stuck_receiver(world: World) -> Iterator[str]:
    world.establish()
    world.delay(0.005)
    world.a.begin_stream(MANY_CHUNKS)
    time.sleep(2)
    world.speed_up()
    time.sleep(6)
    yield world.b.check_stream(MANY_CHUNKS)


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
