"""The `explore` command.

* `command`: the options and the progress output.
* `summary`: the result as text, HTML and JSON.
* `junit`: the result as JUnit XML.
"""
