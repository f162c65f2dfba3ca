"""Durable storage.

`storage` keeps term, vote and log in one sqlite3 file, with one transaction and one fsync per batch. `snapshot_files`
writes snapshots atomically next to it. Both reject damaged data, since a node that starts from it could vote twice.
After an I/O error the disk's contents are unknown, so the caller must stop rather than retry.
"""
