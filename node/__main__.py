"""The entry point: reads the environment and runs a node until SIGTERM or SIGINT.

Exit status: 0 after a requested stop, 1 after a fatal error (disk failure, out of memory, violated invariant), 2 if the
node cannot start (invalid variable, port in use, unusable data folder).
"""

from __future__ import annotations

import logging
import os
import random
import signal
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NoReturn, TypeVar

from node import seeded_bugs
from node.config import Config, ConfigError, RaftConfig, read_config
from node.disk.storage import Storage, StorageError
from node.driver import Driver
from node.identity import fetch_identity
from node.machine.kv import KeyValueStore
from node.machine.state_machine import FrozenState, StateMachine
from node.raft import Configuration, Raft
from node.standalone import Standalone
from node.trace import Trace
from node.transport import Transport
from node.web.client_api import CLIENT_THREADS, client_app, metrics_app
from node.web.http import allowed_hosts, bind
from node.web.peer_api import PEER_THREADS, peer_app
from node.web.serving import HttpServer

OUT_OF_MEMORY = b"konsul: the node stops: it is out of memory\n"

log = logging.getLogger("node")

T = TypeVar("T", threading.ExceptHookArgs, "sys.UnraisableHookArgs")


USAGE = """usage: python -m node

One Raft server that speaks Konsul's configuration, endpoints and metrics. It takes no arguments: everything is set in
KONSUL_* variables, listed in docs/reference/node.md. To start a single-node cluster on the first free port from 8500:

    KONSUL_RAFT_ENABLED=true KONSUL_RAFT_NODE_ID=node1 KONSUL_RAFT_ADVERTISE_ADDR=127.0.0.1:7001 \\
        KONSUL_RAFT_BOOTSTRAP=true python -m node"""


def main(arguments: Sequence[str], environment: Mapping[str, str] = os.environ) -> int:
    if arguments:
        wants_help = list(arguments) in (["--help"], ["-h"])
        print(USAGE, file=sys.stdout if wants_help else sys.stderr)
        return 0 if wants_help else 2
    try:
        config = read_config(environment)
        return _run(config)
    except (ConfigError, StorageError) as error:
        print(f"konsul: error: {error}", file=sys.stderr)
        return 2


def _run(config: Config) -> int:
    level = config.raft.log_level if config.raft else logging.INFO
    logging.basicConfig(format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    logging.getLogger().setLevel(level)
    _exit_on_memory_error()
    stop_signals = _block_stop_signals()
    return (
        _run_standalone(config, stop_signals) if config.raft is None else _run_member(config, config.raft, stop_signals)
    )


def _exit_on_memory_error() -> None:
    """Exit immediately when any thread dies of MemoryError.

    Otherwise the node would keep running without that thread, for example as a leader that serves no clients.
    """

    def wrap(default_hook: Callable[[T], object]) -> Callable[[T], object]:
        def hook(failure: T) -> object:
            if not issubclass(failure.exc_type, MemoryError):
                return default_hook(failure)
            os.write(sys.stderr.fileno(), OUT_OF_MEMORY)
            os._exit(1)

        return hook

    threading.excepthook = wrap(threading.excepthook)
    # Covers threads that fail during startup.
    sys.unraisablehook = wrap(sys.unraisablehook)


def _block_stop_signals() -> set[signal.Signals]:
    """Block the stop signals and return them for `sigwait`. Call this before any thread starts.

    A signal handler would race: a signal that arrives just before the main thread blocks on a lock does not wake it
    (seen in 1 of 150 nodes stopped right after startup). SIGINT stays ignored if the parent, such as the bench, ignored
    it.
    """
    stop_signals = {signal.SIGTERM}
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        stop_signals.add(signal.SIGINT)
    signal.pthread_sigmask(signal.SIG_BLOCK, stop_signals)
    return stop_signals


def _run_standalone(config: Config, stop_signals: set[signal.Signals]) -> int:
    store = KeyValueStore()
    listener = bind(config.host, config.http_port, "the HTTP API (KONSUL_PORT)")
    app = client_app(Standalone(store), store, hosts=allowed_hosts(config, [listener]))
    http = HttpServer(app, listener, threads=CLIENT_THREADS)
    http.start()
    print(f"konsul: HTTP on http://{http.address}, standalone", flush=True)
    signal.sigwait(stop_signals)
    http.stop()
    return 0


def _run_member(config: Config, raft: RaftConfig, stop_signals: set[signal.Signals]) -> int:
    if raft.seeded_bug is not None:
        log.critical(
            "KONSUL_RAFT_SEEDED_BUG=%s: this node breaks a rule of Raft on purpose, and may lose data", raft.seeded_bug
        )
    storage = Storage(raft.data_dir, raft.node_id, retention=raft.snapshots.retention)
    listeners = [
        bind(*raft.bind, "Raft (KONSUL_RAFT_BIND_ADDR)"),
        bind(config.host, config.http_port, "the HTTP API (KONSUL_PORT)"),
    ]
    hosts = allowed_hosts(config, listeners)
    http_address = config.http_advertise or f"{config.host}:{listeners[1].getsockname()[1]}"
    driver, store = _create_driver(raft, storage, str(http_address))
    servers = [
        HttpServer(peer_app(driver, hosts=hosts), listeners[0], threads=PEER_THREADS),
        HttpServer(
            client_app(driver, store, partial(fetch_identity, dial=raft.dial), hosts=hosts),
            listeners[1],
            threads=CLIENT_THREADS,
        ),
    ]
    if config.metrics_port is not None:
        listener = bind(config.host, config.metrics_port, "metrics (KONSUL_METRICS_PORT)")
        servers.append(HttpServer(metrics_app(driver, hosts=hosts), listener, threads=1))
    # Bootstrap before serving: a faster peer could raise our term first, and a node with a term does not bootstrap.
    if raft.bootstrap:
        driver.bootstrap(Configuration.first(raft.peers or [(raft.node_id, str(raft.advertise))]))
    elif raft.peers:
        log.warning("KONSUL_RAFT_PEERS is ignored without KONSUL_RAFT_BOOTSTRAP=true")
    for server in servers:
        server.start()
    driver.start()
    _print_addresses(raft, servers)
    received = signal.Signals(signal.sigwait(stop_signals))
    if driver.error is None:
        print(f"konsul: received {received.name}, stopping", flush=True)
    driver.stop()
    for server in servers:
        server.stop()
    if driver.error is not None:
        _abort(driver.error)
    storage.close()
    return 0


def _create_driver(raft: RaftConfig, storage: Storage, http_address: str) -> tuple[Driver, KeyValueStore]:
    """Return a driver for the stored state, and the store to which it applies entries."""
    parts = seeded_bugs.load(raft.seeded_bug)
    machine = StateMachine(parts.store)
    core = _open_raft(parts.raft, raft, storage, machine)
    driver = Driver(
        parts.server(
            core,
            machine,
            policy=raft.snapshots,
            process=os.getpid(),
            now=time.monotonic(),
            pending=parts.pending,
        ),
        storage=storage,
        outcomes=lambda: dict(machine.outcomes),
        trace=Trace(raft.trace_file, raft.trace_zero_s),
        raft_address=str(raft.advertise),
        http_address=http_address,
        transport=partial(
            Transport, dial=raft.dial, stable_after_s=raft.timing.heartbeat_interval_s, limits=raft.transport
        ),
        on_failure=lambda: os.kill(os.getpid(), signal.SIGTERM),
    )
    return driver, machine.store


def _abort(error: Exception) -> NoReturn:
    """Print the error, and exit without closing the database.

    Closing would checkpoint the journal, and after one failed fsync the next may succeed without writing anything.
    """
    logging.shutdown()
    try:
        sys.stdout.flush()
        print(f"konsul: {type(error).__name__}: {error}", file=sys.stderr, flush=True)
    finally:  # The output may be on the disk that has failed.
        os._exit(1)


def _open_raft(core: type[Raft], config: RaftConfig, storage: Storage, machine: StateMachine) -> Raft:
    """Load the Raft core from `storage`, and restore `machine` from the latest snapshot."""
    hard_state, snapshot, log = storage.load()
    if snapshot is not None:
        try:
            machine.restore(FrozenState.decode(snapshot.data))
        except ValueError as error:
            raise StorageError(f"the snapshot at {snapshot.meta.index} in {config.data_dir}: {error}") from error
    return core(
        config.node_id,
        log=log,
        hard_state=hard_state,
        snapshot=snapshot,
        timing=config.timing,
        limits=config.flow,
        rng=random.Random(),
        now=time.monotonic(),
    )


def _print_addresses(config: RaftConfig, servers: list[HttpServer]) -> None:
    metrics = f", metrics on http://{servers[2].address}/metrics" if len(servers) > 2 else ""
    print(
        f"konsul: {config.node_id} (pid {os.getpid()}): HTTP on http://{servers[1].address}, "
        f"Raft on {servers[0].address}{metrics}, data in {config.data_dir}",
        flush=True,
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
