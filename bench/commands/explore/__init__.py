"""The `explore` command, and its result as text, HTML, JSON and JUnit XML."""
