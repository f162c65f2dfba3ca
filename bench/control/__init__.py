"""Control of a running cluster from other terminals and from a browser.

* `api`: the HTTP server. `commands`: its commands. `client`: their caller. `dashboard`: the live page.
* `registry`: the running clusters. `serving`: a cluster's server, its entry there, and its shutdown.
* `lifecycle`: the start and the end of a cluster from `up`. `keep`: a cluster that stays up at its failure.
* `background`, `event_feed`: the clients that a user starts, and recent events.
* `command_log`: the record of the user's commands, from which a test is derived.
"""
