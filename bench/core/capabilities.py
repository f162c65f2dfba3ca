"""The optional capabilities of a cluster. Scenarios, faults and workloads name those that they need.

Each client function of a workload (`bench.workloads.FUNCTIONS`) is a capability too.
"""

CAPABILITIES = {
    "crash": "a node is killed",
    "shutdown": "a node stops gracefully",
    "restart": "a node keeps its state on a disk, and can start again",
    "pause": "a node is frozen",
    "cut": "a link carries nothing",
    "packet_drops": "a cut or a power loss drops packets, so that TCP's own timers fire",
    "port_cuts": "one port of a node is cut",
    "strand": "open connections go silent, while new ones pass",
    "reset": "open connections are reset",
    "delay": "a link has more latency",
    "bandwidth": "a link has less bandwidth",
    "slow_disk": "a node's fsyncs are delayed",
    "full_disk": "a node runs out of disk space",
    "failed_fsync": "a single fsync fails",
    "disk_loss": "a node restarts with an empty disk",
    "older_disk": "a node restarts with an older copy of its disk",
    "lost_files": "a node restarts without some of its files",
    "crash_during_fsync": "a node is killed during an fsync, leaving a partial write",
    "power_loss": "a node loses power and its unsynced writes",
    "file_calls": "a fault begins at a call that changes a node's files",
    "after_file_calls": "a fault begins right after such a call",
    "log_lines": "a fault begins at a line in a node's log",
    "memory_limit": "a node runs out of memory",
    "clock_drift": "a node's clock runs fast or slow",
    "clock_jump": "a node's wall clock jumps",
    "message_faults": "single messages are lost, duplicated or reordered",
    "packet_loss": "datagrams are lost at random",
    "bootstrap_faults": "faults begin while a new cluster is still forming",
    "moves": "a node moves to another address",
    "snapshot_files": "a node's snapshots are listed",
    "damaged_files": "a stopped node's file is damaged",
    "flaws": "a node has a seeded bug",
    "upgrades": "a node restarts with another version",
    "join": "a node joins",
    "leave": "a node leaves",
    "running_spares": "a node runs while it is not a member, so joining takes no restart",
    "transfer": "the leader transfers leadership",
    "snapshot": "a node takes a snapshot on request",
    "strong_consistency": "reads can be linearizable, and only a majority acknowledges writes",
    "eventual_consistency": "the system promises only that its replicas come to agree",
    "perform": "a node performs an operator's action that its description names",
    "deduplication": "a retried write takes effect once",
    "prometheus": "Prometheus monitors the nodes",
    "workload": "clients have something to send",
    "single_writes": "a scenario sends one write of the workload",
    "identical_nodes": "all nodes have one role, so any majority of them can serve",
    "odd_size": "two majorities can share a single node",
    "leader": "a node reports the leader",
    "one_leader": "one node leads all keys",
    "terms": "a node reports its term",
    "applied_index": "a node reports its applied index",
    "traces": "a node traces its state transitions",
    "snapshot_index": "a node reports its snapshot index",
    "redirects": "a follower redirects clients to the leader",
    "candidates": "a node reports that it is a candidate",
    "lease": "a leader steps down before another can be elected",
}
"""`Cluster.why_unsupported` tests for one."""

STOPS = ("crash", "shutdown")
NEEDS_INTERCEPTOR = (
    *("slow_disk", "full_disk", "failed_fsync", "crash_during_fsync", "power_loss"),
    *("file_calls", "after_file_calls"),
)
"""Capabilities for which a live node needs the syscall interceptor (`faults.syscalls.interceptor`)."""

NOT_SIMULATED = {
    "packet_drops": "simulated links carry messages, and have no TCP",
    "strand": "simulated links carry messages, and have no TCP",
    "port_cuts": "simulated nodes have no ports",
    "memory_limit": "simulated nodes share the memory of one process",
    "lost_files": "a simulated disk has no files",
    "snapshot_files": "a simulated disk has no files",
    "damaged_files": "a simulated disk has no files",
    "file_calls": "a simulated disk has no files",
    "after_file_calls": "a simulated disk has no files",
    "log_lines": "simulated nodes write no log",
    "clock_jump": "simulated nodes have no wall clock",
    "packet_loss": "simulated nodes send no datagrams; use MessageFaults",
    "upgrades": "the simulator has one version of the node",
    "prometheus": "Prometheus needs wall-clock time",
}
"""Capabilities that the simulator lacks, with the reason for each."""
