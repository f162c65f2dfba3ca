"""Disk faults: power loss and file corruption.

* `power_loss` reverts each `tracked_file` to its synced content, and reports the `data_loss`.
* `journal` (ext4) and `folder_trees` (POSIX) decide which directory entries survive.
* `chunk_file` stores the synced content outside memory.
* `damage` corrupts a file.
* `file_syscalls` names the syscalls at which a fault can begin.
* `file_system` checks that a folder treats open files as a local disk does.
* `sparse_files` frees the space that programs preallocate.
"""
