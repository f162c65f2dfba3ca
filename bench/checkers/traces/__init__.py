"""The white-box checks, which read the traces that nodes write of their own Raft transitions and leases."""
