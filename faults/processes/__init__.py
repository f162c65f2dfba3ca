"""Node processes: start, shutdown, pause, kill and clock jumps.

`managed` is the interface. It runs each program under a `supervisor`, which owns all processes of that program.
`signals` concerns signals to the bench, and `signal_monitor` those that a user sends to a node.
"""
