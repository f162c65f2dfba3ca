"""Support for running a user's Python files, such as rounds, clients and models."""
