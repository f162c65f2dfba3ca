"""A check of the ext4 model in `faults.disk` against a real kernel. `init.c` is the program that the kernel boots."""
