"""Tools for the maintainers of this repository. They are not installed."""
