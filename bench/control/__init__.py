"""Control of a running cluster from other terminals and from a browser.

* `api`: the HTTP server. `commands`: its handlers. `client`: its client. `dashboard`: the live page.
* `registry`: the running clusters. `serving`: a cluster's server and its registration.
* `lifecycle`: startup and shutdown for `up` and `down`. `keep`: a failed cluster that stays up for inspection.
* `background`, `event_feed`: the clients that a user starts, and recent events.
* `command_log`: the record of the user's commands, from which a test is generated.
* `handover`: private files for arguments that can run code.
"""
