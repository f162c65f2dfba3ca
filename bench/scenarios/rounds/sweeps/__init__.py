"""The built-in sweeps: rounds that stop a follower at each step of an activity in turn, while the load rests.

`activities` and `contents` declare them. `engine` runs one step, and `follower` has the actions that all share.
Unlike other rounds, they use the bench's internals.
"""
