"""The files of a node: what a `power_loss` leaves of them, and the space that `sparse_files` need."""
