"""The `doctor` command: `command` checks the machine, and `system` prints the `checkup` of a system config."""
