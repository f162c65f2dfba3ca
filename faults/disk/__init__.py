"""Disk faults: power loss and file corruption.

`power_loss` reverts each `tracked_file` to its synced content. `journal` (ext4) and `folder_trees` (POSIX) decide which
directory entries survive.
"""
