"""Systems that a TOML file describes."""
