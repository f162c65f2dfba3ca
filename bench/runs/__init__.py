"""One run: `runner` plays it, `checking` applies the checks, and `store` keeps it on disk with its `manifest`."""
