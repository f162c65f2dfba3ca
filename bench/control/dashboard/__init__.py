"""The web dashboard of a running cluster: roles, links, events, and controls for faults.

The control API (`bench.control.api`) serves the page, which sends the same commands as the command line. The page
reads the token from its URL fragment and sends it in a header. There is no cookie, so other websites cannot forge
requests.

* `pages`: the routes. `static/dashboard.js`: the script, which inserts data as text, never as markup.
* `recent`: evidence of the last minute, which `bench.report` draws as a timeline.
* `violations`: the checks of the run so far.
"""
