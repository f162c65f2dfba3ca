"""A worker that writes a report while it holds a lock in ZooKeeper. Usage: worker.py NAME HOSTS bug|fixed"""

import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError

name, hosts, variant = sys.argv[1:]
zk = KazooClient(hosts, timeout=3, command_retry={"max_tries": -1})
zk.start()
zk.ensure_path("/report")
zk.ensure_path("/fence")


def write_report(token: int) -> bool:
    transaction = zk.transaction()
    if variant == "fixed":
        transaction.check("/fence", version=token)  # The storage refuses the token of any earlier holder.
    transaction.set_data("/report", name.encode())
    return not isinstance(transaction.commit()[0], BadVersionError)


with zk.Lock("/lock"):
    token = zk.set("/fence", b"").version  # Each holder gets a higher number.
    print(f"has the lock, with token {token}")
    time.sleep(2)  # The work. A check of the lock after it would not help: a pause can follow the check too.
    is_written = zk.retry(write_report, token)
    print("wrote the report" if is_written else "was refused")
zk.stop()
