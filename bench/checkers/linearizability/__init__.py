"""The linearizability checker. Start at `checker.check_linearizable`."""
