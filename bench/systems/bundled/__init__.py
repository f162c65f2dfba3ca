"""Support for the bundled node, this repository's own Raft key-value store: its adapter, process and HTTP client."""
