"""The files of a node: what a `power_loss` leaves of them, and the space that `sparse_files` need.

A power loss returns each `tracked_file` to its synced content, may undo changes to `folder_trees`, and reports its
`data_loss`.
"""
