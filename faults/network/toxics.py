"""Translation of link states into Toxiproxy toxics. Written for Toxiproxy 2.13.0."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import zip_longest
from typing import Any, NamedTuple

from faults.links import UP, LinkState, Mode


class Streams(NamedTuple):
    """The state of each stream of a proxy."""

    up: LinkState
    """The stream from the side that opened the connection."""
    down: LinkState


CLEAR = Streams(UP, UP)
REFUSED = Streams(LinkState(cut=Mode.REFUSE), UP)


def request_streams(state: LinkState) -> Streams:
    """Return the streams of a request-response link. Responses are cut too, but not delayed or limited."""
    return duplex_streams(state, LinkState(cut=state.cut))


def duplex_streams(forward: LinkState, reverse: LinkState) -> Streams:
    """Return the streams of a proxy that carries a link and its reverse. A refused reverse becomes a blackhole."""
    if forward.cut is Mode.REFUSE:
        return Streams(forward, UP)
    return Streams(forward, replace(reverse, cut=Mode.BLACKHOLE) if reverse.cut is Mode.REFUSE else reverse)


def is_silent(streams: Streams) -> bool:
    """Return whether either stream blackholes or holds traffic."""
    return any(state.cut in CUTS for state in streams)


def released_holds(previous: Streams, wanted: Streams) -> list[str]:
    """Return the names of the hold toxics to remove. Let their bytes drain before calling `remaining_calls`.

    A program may have closed the held connection. Toxiproxy can clean it up only between two calls, and
    deadlocks if it removes the next toxic in the chain before that.
    """
    if wanted.up.cut is Mode.REFUSE:
        return []
    states = zip(STREAMS, previous, wanted, strict=True)
    return [f"{Mode.HOLD}_{stream}" for stream, was, now in states if was.cut is Mode.HOLD and now.cut is None]


def defer_while_cut(previous: Streams, wanted: Streams) -> Streams:
    """Return the state to apply now, deferring changes to delays and limits while a stream is cut.

    Nothing passes anyway, and Toxiproxy is fragile then. Removing a toxic flushes it and its neighbour, which blocks
    for seconds behind a cut. If a connection closes meanwhile, Toxiproxy crashes when the next toxic is added.
    """
    return Streams(
        *(new if new.cut not in CUTS else replace(old, cut=new.cut) for old, new in zip(previous, wanted, strict=True))
    )


Call = Callable[[], object]


class ProxyChange(NamedTuple):
    """A state transition of one proxy."""

    proxy: Any
    previous: Streams
    wanted: Streams


def new_cuts(changes: Iterable[ProxyChange]) -> list[Call]:
    """Return the calls that add cuts. They may be pipelined.

    They go first so that nothing leaks when one cut replaces another, and are interleaved so that all proxies are cut
    at nearly the same time.
    """
    turns = zip_longest(*(_new_cuts(*change) for change in changes))
    return [call for turn in turns for call in turn if call is not None]


def _new_cuts(proxy: Any, previous: Streams, wanted: Streams) -> list[Call]:
    refuses = [proxy.disable] if wanted.up.cut is Mode.REFUSE is not previous.up.cut else []
    new = _toxics(wanted)
    return refuses + [_add_call(proxy, name, new[name]) for name in _cuts_of(wanted) if name not in _cuts_of(previous)]


def remaining_calls(proxy: Any, previous: Streams, wanted: Streams) -> Iterator[Call]:
    """Yield the calls that remain after `released_holds` and `new_cuts`.

    A changed toxic is deleted and re-added, because an update in place corrupts the stream. Do not pipeline these
    calls: Toxiproxy hangs if a toxic is removed microseconds after the blackhole in front of it.
    """
    old, new, cuts = _toxics(previous), _toxics(wanted), _cuts_of(wanted)
    for name in released_holds(previous, wanted):
        del old[name]
    # Remove cuts first, upstream before downstream: removing a blackhole's first toxic closes the connection, and an
    # immediate reconnect must find the upstream open.
    yield from (partial(proxy.destroy_toxic, name) for name, toxic in old.items() if new.get(name) != toxic)
    others = {name: toxic for name, toxic in new.items() if name not in cuts and old.get(name) != toxic}
    yield from (_add_call(proxy, name, toxic) for name, toxic in others.items())
    if previous.up.cut is Mode.REFUSE is not wanted.up.cut:
        yield proxy.enable


def _add_call(proxy: Any, name: str, toxic: Mapping[str, Any]) -> Call:
    return partial(proxy.add_toxic, name=name, toxicity=1.0, **toxic)


YEAR_MS = 365 * 86_400_000
CUTS: dict[Mode | None, tuple[tuple[str, str, dict[str, int]], ...]] = {
    Mode.BLACKHOLE: (("timeout", "blackhole", {"timeout": 0}),),
    # Adding or removing a toxic flushes a chunk from the preceding toxic, so a no-op guard follows the hold.
    Mode.HOLD: (
        ("latency", "hold", {"latency": YEAR_MS, "jitter": 0}),
        ("latency", "hold_guard", {"latency": 0, "jitter": 0}),
    ),
}
"""The toxics of a cut, on each stream."""
STREAMS = ("upstream", "downstream")


def _cuts_of(streams: Streams) -> dict[str, dict[str, Any]]:
    """Return the cut toxics by name, grouped by kind, upstream first."""
    return {
        f"{name}_{stream}": {"type": type, "stream": stream, "attributes": attributes}
        for mode, toxics in CUTS.items()
        for type, name, attributes in toxics
        for stream, state in zip(STREAMS, streams, strict=True)
        if state.cut is mode
    }


def _toxics(streams: Streams) -> dict[str, dict[str, Any]]:
    """Return the toxics of both streams by name, cuts first."""
    by_name = _cuts_of(streams)
    for stream, state in zip(STREAMS, streams, strict=True):
        assert not state.noisy, "a TCP proxy cannot inject per-message noise"
        if state.latency_ms or state.jitter_ms:
            attributes = {"latency": state.latency_ms, "jitter": state.jitter_ms}
            by_name[f"delay_{stream}"] = {"type": "latency", "stream": stream, "attributes": attributes}
        if state.rate_kib_s is not None:
            attributes = {"rate": state.rate_kib_s}
            by_name[f"limit_{stream}"] = {"type": "bandwidth", "stream": stream, "attributes": attributes}
    return by_name


def parse_link_state(proxy: Mapping[str, Any]) -> LinkState:
    """Parse the upstream link state from Toxiproxy's description of a proxy."""
    toxics = {toxic["name"]: toxic["attributes"] for toxic in proxy["toxics"]}
    cut = next((mode for mode in (Mode.BLACKHOLE, Mode.HOLD) if f"{mode}_upstream" in toxics), None)
    return LinkState(
        cut=cut if proxy["enabled"] else Mode.REFUSE,
        latency_ms=toxics.get("delay_upstream", {}).get("latency", 0),
        jitter_ms=toxics.get("delay_upstream", {}).get("jitter", 0),
        rate_kib_s=toxics.get("limit_upstream", {}).get("rate"),
    )
