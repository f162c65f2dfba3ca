"""A client for the bench that runs the store's own command-line client once for each request."""

import subprocess


def connect(host, port, timeout_s):
    def etcdctl(*arguments):
        command = ["etcdctl", f"--endpoints={host}:{port}", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=timeout_s)
        if done.returncode != 0:
            raise RuntimeError(done.stderr)
        return done.stdout

    return etcdctl


def put(etcdctl, key, value):
    etcdctl("put", "--", key, value)


def get(etcdctl, key, linearizable):
    output = etcdctl("get", "--print-value-only", "--", key)
    return output.removesuffix("\n") if output else None
