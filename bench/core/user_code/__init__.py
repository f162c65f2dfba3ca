"""Python files of the user's, such as scenarios, clients and models: their loading, time limits and errors."""
