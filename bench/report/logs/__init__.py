"""The lines of the nodes' logs that explain a failure.

`excerpts` quotes the lines of the `stored` log that `ranking` or `panics` selects. `patterns` groups similar lines.
"""
