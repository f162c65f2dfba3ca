"""How each known bug shows in a run, so that another failure with the same verdict does not pass for it."""

import re
from typing import NamedTuple

from bench.core.verdict import CheckResult, Verdict, signature
from bench.runs.result import Run


class Symptom(NamedTuple):
    verdict: Verdict
    result: str
    """A pattern for the start of `describe` of one result."""
    log: str = ""
    """A pattern for a line that a node must have logged."""

    def is_in(self, run: Run) -> bool:
        results = (result for result in run.results if result.verdict is self.verdict)
        if not any(re.match(self.result, describe(result)) for result in results):
            return False
        return not self.log or any(re.search(self.log, line) for line in run.stored.log_lines())


def describe(result: CheckResult) -> str:
    """Return the result's failure signature, reason and details on one line."""
    return " ".join(f"{signature(result)}: {result.reason}; {'; '.join(result.details)}".split())


def crash(log: str) -> Symptom:
    return Symptom(Verdict.CRASH, "crash", log)


def outage(result: str, log: str = "") -> Symptom:
    return Symptom(Verdict.OUTAGE, result, log)


LOST_WRITE = Symptom(Verdict.INVALID, "lost write")
STALE_READ = Symptom(Verdict.INVALID, "(lost write or )?stale read")
LOST_MESSAGE = Symptom(Verdict.INVALID, "lost message")
DIVERGED = Symptom(Verdict.INVALID, "replicas differ")
STUCK_FOLLOWER = outage(
    r"no recovery .*(full_disk|failed_fsync).*: n\d did not (catch up|complete a majority)", "pipelining replication"
)
REFUSED_LOGINS = outage("no recovery after full_disk.*ACCESS_REFUSED")
LOST_LOG_HEADER = outage(r"no recovery after failed_fsync.*: n\d did not respond", "invalid magic number 0 ")
UNAPPLIED_WRITE = Symptom(Verdict.INVALID, "stale read", "HA_ERR_RECORD_FILE_FULL")
RESTARTED_AS_PRIMARY = Symptom(Verdict.INVALID, "lost write|stale read", r"\+failover-state-wait-promotion")
"""A sentinel has promoted a replica. If the next restart stops that sentinel, it never logs `+switch-master`."""
OTHER_SUCCESSOR = Symptom(Verdict.FAILED, ".* leadership goes to", "stepping down from active operation")
ENDLESS_HANDOVER = Symptom(Verdict.CRASH, ".* hung at a graceful stop")
REUSED_INCARNATION = crash("failed to form singleton view")
"""Galera counts its starts in gvwstate.dat, so an older disk gives a node the identity of its previous process."""
LATE_REJOIN = outage(r".*with no fault active, the views differed.* do not list n\d")
FROZEN_TIMERS = outage(r".*: n\d did not complete a majority", "preVote=true.* is rejected")

SYMPTOMS = {
    "consul_old_snapshot": [crash("panic: log not found")],
    "dqlite_213": [outage(r"no recovery .*full_disk.*: n\d did not catch up")],
    "dqlite_retry": [Symptom(Verdict.INVALID, "write took effect twice")],
    "dragonboat_clock": [
        outage(r"no recovery .*clock_jump.*: n\d (acknowledged no new write, although|did not catch up)")
    ],
    "etcd_22340": [crash("slice bounds out of range")],
    "etcd_old_database": [LOST_WRITE, DIVERGED],
    "galera_remerge": [LOST_WRITE, STALE_READ, crash("Reversing history")],
    "kafka_clock": [FROZEN_TIMERS],
    "hashicorp_612": [
        outage(r"no writes .*full_disk.*last seen as Leader[^;]*; \d+ x \w+: ReadTimeout", "pipelining replication"),
        STUCK_FOLLOWER,
    ],
    "nats_7564": [LOST_WRITE],
    "nomad_snapshot_folder": [crash("panic: log not found")],
    "patroni_1411": [LOST_WRITE],
    "pysyncobj_compaction": [LOST_WRITE],
    "pysyncobj_snapshot": [LOST_WRITE],
    "rabbitmq_folder_sync": [LOST_MESSAGE],
    "ratis_folder_sync": [LOST_WRITE],
    "ratis_full_disk": [crash("'term' not found in properties")],
    "ratis_log_gap": [outage("no ", "gap between entries")],
    "ratis_stale_read": [STALE_READ],
    "ratis_torn_entry": [crash("Log entry corrupted")],
    "ratis_unsynced_snapshot": [crash("java.io.EOFException")],
    "redis_failover": [LOST_WRITE],
    "seaweedfs_compaction": [LOST_WRITE],
    "seaweedfs_votes": [outage(r"no writes after cut: n\d, n\d were up.*Not current leader")],
    "sentinel_stuck": [outage("no (writes|linearizable reads) after kill", "failover-state-reconf-slaves")],
    "valkey_clock": [outage("no .*clock_jump.*(CLUSTERDOWN|ClusterDown)")],
    "valkey_nodes_conf": [outage("split views .*power_loss.*(not list|ClusterDown)")],
    "vault_paused": [STALE_READ],
    "vault_unseal": [STALE_READ, DIVERGED],
    "zookeeper_2003": [LOST_WRITE],
    "zookeeper_2332": [crash("java.io.EOFException")],
    "zookeeper_4646": [Symptom(Verdict.INVALID, "served_value_survives")],
    "zookeeper_4925": [LOST_WRITE, DIVERGED],
    "zookeeper_autopurge": [LOST_WRITE, DIVERGED, crash("Committed proposal cached out of order")],
}
"""The symptoms that the page of each replayed finding describes. The first has the verdict of findings/README.md."""
