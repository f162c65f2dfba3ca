"""The entry point of `raft-bench` and `python -m raft_bench`."""

from bench.__main__ import main

if __name__ == "__main__":
    main()
