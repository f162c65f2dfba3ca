"""Drivers that discover nodes stay on the client links. A test is skipped if its database is not installed."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
import requests

from bench.api import CLIENT, Cluster, Verdict
from bench.report.terminal import explain
from bench.systems.spec import SystemSpec
from tests.live.databases import RELEASES, require
from tests.marks import long_except
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")

TIMEOUT_S = 5

Requests = list[Callable[[], object]]
"""Requests to addresses that a driver has discovered. Each raises if it gets no response."""


def get_json(url: str) -> Any:
    return requests.get(url, timeout=TIMEOUT_S).json()


def of_sentinel(library: str, port: str, cluster: Cluster, stack: ExitStack) -> Requests:
    driver = import_module(library)
    seed = cluster.client_address(cluster.nodes[-1], port)
    sentinel = driver.Sentinel([seed], socket_timeout=TIMEOUT_S, retry=None)
    servers = [sentinel.master_for("bench"), sentinel.slave_for("bench")]
    for other in sentinel.sentinels[0].sentinel_sentinels("bench"):
        servers.append(driver.from_url(f"{library}://{other['ip']}:{other['port']}", socket_timeout=TIMEOUT_S))
    return [stack.enter_context(server).ping for server in servers]


def of_valkey_cluster(cluster: Cluster, stack: ExitStack) -> Requests:
    seed = cluster.client_address("n1")
    db = import_module("valkey").ValkeyCluster(*seed, socket_timeout=TIMEOUT_S, cluster_error_retry_attempts=1)
    stack.enter_context(db)
    return [partial(db.get, key) for key in "abc"]  # One key of each shard.


def of_kafka(cluster: Cluster, stack: ExitStack) -> Requests:
    kafka = import_module("confluent_kafka")
    consumer = kafka.Consumer({"bootstrap.servers": str(cluster.client_address("n1")), "group.id": "unused"})
    stack.enter_context(closing(consumer))
    return [partial(consumer.get_watermark_offsets, kafka.TopicPartition("log", 0), TIMEOUT_S)]


def of_mongodb(cluster: Cluster, stack: ExitStack) -> Requests:
    url = f"mongodb://{cluster.client_address('n1')}/?replicaSet=bench"
    mongo = stack.enter_context(import_module("pymongo").MongoClient(url, timeoutMS=TIMEOUT_S * 1000))
    return [mongo.bench.kv.find_one]


def of_nats(cluster: Cluster, _: ExitStack) -> Requests:
    async def discover(url: str) -> list[str]:
        nats = import_module("nats").NATS()
        await nats.connect(url, allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0)
        urls = [server.geturl() for server in nats.discovered_servers]
        await nats.close()
        return urls

    def connect(url: str) -> list[str]:
        return asyncio.run(discover(url))

    return [partial(connect, url) for url in connect(f"nats://{cluster.client_address('n1')}")]


def of_patroni(cluster: Cluster, _: ExitStack) -> Requests:
    def connect(host: str, port: int) -> None:
        import_module("psycopg").connect(host=host, port=port, user="postgres", connect_timeout=TIMEOUT_S).close()

    found: Requests = []
    for member in get_json(f"http://{cluster.client_address('n1', 'rest')}/cluster")["members"]:
        found += [partial(get_json, member["api_url"]), partial(connect, member["host"], member["port"])]
    return found


def of_vault(cluster: Cluster, _: ExitStack) -> Requests:
    leader = get_json(f"http://{cluster.client_address('n1')}/v1/sys/leader")["leader_address"]
    return [partial(get_json, f"{leader}/v1/sys/health")]


def of_etcd(cluster: Cluster, _: ExitStack) -> Requests:
    listed = requests.post(f"http://{cluster.client_address('n1')}/v3/cluster/member/list", json={}, timeout=TIMEOUT_S)
    return [partial(get_json, f"{member['clientURLs'][0]}/version") for member in listed.json()["members"]]


DRIVERS: dict[str, Callable[[Cluster, ExitStack], Requests]] = {
    "etcd": of_etcd,
    RELEASES["kafka"]: of_kafka,
    "mongodb@advertise=public": of_mongodb,
    RELEASES["nats"]: of_nats,
    "patroni": of_patroni,
    "patroni_etcd": of_patroni,
    "redis": partial(of_sentinel, "redis", "sentinel"),
    "valkey_cluster": of_valkey_cluster,
    "valkey_sentinel": partial(of_sentinel, "valkey", "client"),
    "vault": of_vault,
}


def succeeds(request: Callable[[], object]) -> bool:
    try:
        request()
    except Exception:  # noqa: BLE001  Each driver has errors of its own.
        return False
    return True


@pytest.mark.parametrize("system", long_except(["redis"], DRIVERS))
@pytest.mark.timeout(900)  # A release may have to be built.
def test_a_cut_of_the_client_links_stops_a_driver_that_has_discovered_the_nodes(system: str, tmp_path: Path) -> None:
    require(system)
    if system == "valkey_cluster":  # Its system config uses another driver.
        pytest.importorskip("valkey", reason="No module named valkey; run: pip install valkey")

    def body(cluster: Cluster) -> None:
        with cluster.run_clients():  # The check of a log needs an entry.
            cluster.wait_for_writes()
        with ExitStack() as stack:
            discovered = DRIVERS[system](cluster, stack)
            assert discovered
            for request in discovered:
                request()
            with cluster.network.isolated(CLIENT), ThreadPoolExecutor(len(discovered)) as pool:
                assert not any(pool.map(succeeds, discovered)), "a request crossed the cut"

    nodes = max(SystemSpec.parse(system).definition.nodes, 3)
    run = run_test(body, tmp_path, system=system, nodes=nodes)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert "bypass" not in explain(run.stored)
