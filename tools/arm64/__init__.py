"""An arm64 Linux in QEMU, which checks the bench on the processor of a Mac's container.

`guest` is the command, and `image` builds the machine's disk and kernel. The guest runs three scripts in turn:
`mount_root.sh`, `init.sh`, and `checks.sh` or a script of your own.
"""
