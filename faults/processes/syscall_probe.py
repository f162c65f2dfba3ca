"""A check for whether this machine supports the syscall interceptor."""

import functools
import os
import platform
import socket
import sys

from faults.host import host
from faults.links import LOCALHOST, Address
from faults.processes import proc
from faults.processes.managed import launch
from faults.syscalls import seccomp
from faults.syscalls.interceptor import SyscallInterceptor

PROBE_TIMEOUT_S = 10.0


@functools.cache
def why_unavailable() -> str | None:
    """Return why syscalls cannot be intercepted here, or None if they can. Probes once, with a real process."""
    if reason := host.LACKS.get("interceptor"):
        return reason
    if platform.machine() not in seccomp.ARCHITECTURES:
        return f"only x86_64 and aarch64 are supported, not {platform.machine()}"
    with socket.socket() as unused, socket.create_server((LOCALHOST, 0)) as link:
        unused.bind((LOCALHOST, 0))
        peer = Address(*unused.getsockname())
        interceptor = SyscallInterceptor({peer: Address(*link.getsockname())})
        process = launch(_probe, (peer,), name="probe", interceptor=interceptor)
        process.join(PROBE_TIMEOUT_S)
        code = process.exit_code
        process.kill()
    if interceptor.install_error is not None:
        return f"the kernel or container forbids seccomp user notification: {interceptor.install_error}"
    if code != 0:
        reason = os.strerror(code) if code else "the probe timed out"
        scope = int(proc.read("sys/kernel/yama/ptrace_scope") or 0)
        if scope > 1:
            return f"connections cannot be redirected, because kernel.yama.ptrace_scope is {scope}; set it to 1"
        return f"connections cannot be redirected, which a container may forbid: {reason}"
    return None


def _probe(peer: Address) -> None:
    """Test syscall interception with a connection that succeeds only if it is redirected. Exit with the errno."""
    with socket.socket() as client:
        sys.exit(client.connect_ex(peer))
