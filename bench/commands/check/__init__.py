"""The `check` command. `history_file` checks a history from another tool."""
