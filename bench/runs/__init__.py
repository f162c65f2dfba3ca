"""One run: `runner` executes it, `checking` applies the checks, and `store` keeps it on disk with its `manifest`."""
