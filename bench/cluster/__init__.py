"""The cluster API for tests, on top of a live or simulated backend. Start at `cluster.Cluster`."""
