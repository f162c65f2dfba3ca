"""The capabilities that no description has, and what the others take."""

UNSUPPORTED = {
    "traces": "it writes no trace, so only black-box checks apply",
    "lease": "the description does not cover leader leases",
    "flaws": "it has no seeded bugs",
    "deduplication": "the description does not cover idempotent retries",
    "redirects": "the description does not cover redirects to the leader",
}
ONE_GROUP = ("one_leader", "identical_nodes", "terms", "applied_index", "transfer", "damaged_files")
"""The capabilities that presume a single replication group, which a sharded system is not."""
REQUIRED = {
    "leader": ("leader", "finding the leader; add [leader] or a function leader"),
    "terms": ("term", "terms; add term to [leader]"),
    "candidates": ("role", "the candidate role; add role to [status]"),
    "applied_index": (
        "last_index commit_index applied_index get_all",
        "the applied index; add the three indexes to [status], and a function get_all",
    ),
    "snapshot_index": ("snapshot_index", "the snapshot index; add snapshot_index to [status]"),
    "join": ("join members leader", "adding nodes; add [join], [members] and [leader], or such functions"),
    "leave": ("leave members leader", "removing nodes; add [leave], [members] and [leader], or such functions"),
    "transfer": ("transfer leader", "leadership transfer; add [transfer] and [leader], or such functions"),
    "perform": ("operations", "operators' actions, such as a compaction; add [operations.NAME]"),
    "snapshot": ("snapshot", "taking snapshots; add [snapshot] or such a function"),
    "snapshot_files": ("snapshot_files", "snapshot files; add snapshot_files"),
    "prometheus": ("konsul_metrics", "Konsul's metrics, which the alerts need"),
    "lost_files": ("data_files", "data files; add data_files"),
}
"""For each capability, the keys, functions or status fields that it takes, and the advice if one is missing."""
