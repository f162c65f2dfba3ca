"""The recovery phase, which ends every run: heal all faults, and verify that each member serves the right data.

Start at `phase`. docs/reference/recovery.md describes the recovery phase for users.
"""
