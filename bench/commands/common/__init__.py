"""Code that several commands share.

* `options`: common options and parameter types.
* `cases`: the options and output of the commands that run cases.
* `errors`: error messages and exit statuses.
* `prerequisites`: downloads of the programs that a cluster needs.
"""
