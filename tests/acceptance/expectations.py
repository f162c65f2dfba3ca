"""The expected result of each scenario on each shipped system, with its default settings."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from bench.core.verdict import Verdict
from tests.acceptance.symptoms import (
    ENDLESS_HANDOVER,
    FROZEN_TIMERS,
    LATE_REJOIN,
    LOST_LOG_HEADER,
    OTHER_SUCCESSOR,
    REFUSED_LOGINS,
    RESTARTED_AS_PRIMARY,
    REUSED_INCARNATION,
    STUCK_FOLLOWER,
    UNAPPLIED_WRITE,
    Symptom,
)

VALID = (Verdict.VALID,)
INVALID = (Verdict.INVALID,)
OUTAGE = (Verdict.OUTAGE,)
SKIPPED = (Verdict.SKIPPED,)
UNKNOWN = (Verdict.UNKNOWN,)


class Expectation(NamedTuple):
    """The right verdicts of the scenarios in `test_systems`. A race has more than one."""

    kill: Collection[Verdict] = VALID
    partition: Collection[Verdict] = VALID
    power_loss: Collection[Verdict] = VALID
    full_disk: Collection[Verdict] = VALID
    failed_fsync: Collection[Verdict] = VALID
    summary: str = "passes"
    """The system's entry in docs/reference/shipped-systems.md, with the reason for any verdict but VALID."""
    known_bug: Symptom | None = None
    """The only failure that the scenarios may have, on the node whose disk failed. An expected OUTAGE needs one."""
    known_failures: Mapping[str, Symptom] = {}
    """The only failure that each scenario of `everyday` and `claims` may have. The system config says what to skip."""
    options: str = ""
    """The options without which one of `claims.FAULTS` would hit nothing."""


PASSES = Expectation()
ASYNCHRONOUS = Expectation(
    kill=VALID + INVALID,
    partition=INVALID,
    power_loss=VALID + INVALID,
    summary="loses writes in a partition, and sometimes in a crash: replication is asynchronous",
)
WITH_SENTINEL = ASYNCHRONOUS._replace(
    summary="loses writes in a partition, and sometimes in a crash or a rolling restart: replication is asynchronous",
    known_failures={"rolling_restart": RESTARTED_AS_PRIMARY},
)
STUCK_PIPELINE = Expectation(
    full_disk=VALID + OUTAGE,
    failed_fsync=VALID + OUTAGE,
    summary="after a follower's disk error, the leader "
    "[may stop replicating](../../findings/hashicorp_612/README.md) to it",
    known_bug=STUCK_FOLLOWER,
)
EXPECTATIONS = {
    "consul": PASSES,
    "dqlite": Expectation(
        power_loss=SKIPPED,
        full_disk=VALID + UNKNOWN,
        summary="passes; a power loss is skipped (asynchronous I/O), and a full disk may hit nothing (preallocation)"
        "; if all nodes stop at once, one may hang while it looks for a leader",
        known_failures={"full_restart": ENDLESS_HANDOVER},
    ),
    "etcd": PASSES,
    "galera": Expectation(
        full_disk=VALID + INVALID,
        summary="after a full disk, a node needs a restart, and "
        "[may serve a stale read](../../findings/galera_stale_read/README.md)"
        "; with an older disk, it may exit instead of joining",
        known_bug=UNAPPLIED_WRITE,
        known_failures={"data_faults": REUSED_INCARNATION},
    ),
    "kafka": Expectation(
        summary="passes; [after a clock has stepped back](../../findings/kafka_clock/README.md), it may not fail over",
        known_failures={"faults": FROZEN_TIMERS},
    ),
    "mongodb": Expectation(full_disk=VALID + UNKNOWN, summary="passes; a full disk may hit nothing (preallocation)"),
    "nats": Expectation(
        failed_fsync=UNKNOWN,
        summary="passes; a failed fsync hits nothing: it syncs every two minutes",
        options="@sync=always",
    ),
    "nomad": STUCK_PIPELINE._replace(
        summary=f"{STUCK_PIPELINE.summary}; a wiped server may rejoin late", known_failures={"data_faults": LATE_REJOIN}
    ),
    "patroni": ASYNCHRONOUS,
    "patroni_etcd": ASYNCHRONOUS,
    "postgres": Expectation(summary="one plain server; passes, but the bench checks no data"),
    "pysyncobj": Expectation(
        partition=VALID + INVALID,
        power_loss=SKIPPED,
        failed_fsync=SKIPPED,
        summary="[may lose a write](../../findings/pysyncobj_snapshot/README.md) in a partition; never calls fsync, "
        "so a power loss and a failed fsync are skipped",
    ),
    "rabbitmq": Expectation(
        full_disk=VALID + OUTAGE,
        summary="a node whose disk was full may keep refusing logins; reports no leader, so a test that needs one is "
        "skipped",
        known_bug=REFUSED_LOGINS,
    ),
    "redis": WITH_SENTINEL,
    "redis_cluster": ASYNCHRONOUS,
    "valkey_cluster": ASYNCHRONOUS,
    "valkey_sentinel": WITH_SENTINEL,
    "vault": STUCK_PIPELINE._replace(
        summary=f"{STUCK_PIPELINE.summary}; a transfer can time out, because Vault chooses the successor",
        known_failures={"transfer": OTHER_SUCCESSOR},
    ),
    "zookeeper": Expectation(
        failed_fsync=VALID + OUTAGE,
        summary="rarely, a member [does not rejoin](../../findings/zookeeper_disk_error/README.md) "
        "after a failed fsync",
        known_bug=LOST_LOG_HEADER,
    ),
}
UNTESTED = {"konsul-go"}
"""The systems of which no package exists."""
