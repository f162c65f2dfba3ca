"""The adapter for the bundled node."""
