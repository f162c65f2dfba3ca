"""Python files of the user's, such as scenarios, clients and models: loading them, and showing their errors."""
