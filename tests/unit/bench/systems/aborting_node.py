"""A node that logs a line that is too long for a pipe's buffer, and then aborts as the bundled node does."""

import logging
import os

LENGTH = 1_000_000

if __name__ == "__main__":
    logging.error("x" * LENGTH)
    logging.shutdown()
    os._exit(1)
