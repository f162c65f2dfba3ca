"""The loading, time limits and errors of a user's Python files, such as rounds, clients and models."""
