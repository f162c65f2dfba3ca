"""A node with one thread that exits, and one that dies of an exception."""

import logging
import sys
import threading

if __name__ == "__main__":
    for target in sys.exit, list[int]().pop:
        thread = threading.Thread(target=target, name="worker")
        thread.start()
        thread.join()
    logging.shutdown()
