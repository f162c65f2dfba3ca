"""The loading, time limits and errors of a user's Python files, such as scenarios, clients and models."""
