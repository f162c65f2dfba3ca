"""The web dashboard of a running cluster: roles, links, events, and controls for faults.

The control API (`bench.control.api`) serves the page, which sends the same commands as the command line. The page
reads the token from its URL fragment and sends it in a header. There is no cookie, so other websites cannot forge
requests.
"""
