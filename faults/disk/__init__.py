"""Faults of a node's files.

* `power_loss` returns each `tracked_file` to its synced content, and reports the `data_loss`. It also undoes changes of
  names: those that ext4's `journal` has not committed, or under POSIX all unsynced changes to `folder_trees`.
* `damage` corrupts a file.
* `file_syscalls` names the calls at which a fault can begin.
* `file_system` checks that a folder treats open files as a local disk does.
* `sparse_files` frees the space that programs preallocate.
"""
