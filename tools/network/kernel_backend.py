"""Hosts in network namespaces around a router with nftables, without a route out.

This needs `ip`, `tc`, `nft` and user namespaces. A delay also needs access to /dev/net/tun.
"""

import contextlib
import ctypes
import fcntl
import os
import queue
import struct
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from faults.links import Address, Link
from tools.network.backend import BOTH_WAYS, Action, NetworkBackend

# From Linux's sched.h and if_tun.h.
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
TUN_WITHOUT_HEADER = 0x1001

TUN = Path("/dev/net/tun")
MAX_PACKET_BYTES = 2000
"""More than the default MTU of 1,500 bytes."""
SUBNETS = {"a": "10.0.0", "b": "10.0.1"}


class KernelBackend(NetworkBackend):
    """The reference. Entering it moves this process, which must have one thread, into the router for good."""

    def _open(self) -> None:
        _enter_new_namespaces()
        _run("ip link set lo up")
        _run("ip route add blackhole default")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        _run("nft add table ip router")
        _run("nft add chain ip router cuts { type filter hook forward priority 0 ; }")
        self.addresses = {host: Address(f"{subnet}.2", 7000) for host, subnet in SUBNETS.items()}
        self._machines: dict[str, subprocess.Popen[bytes]] = {}
        """An idle process that keeps each host's namespace alive."""
        self._programs: dict[str, subprocess.Popen[bytes]] = {}
        self._slowdowns = contextlib.ExitStack()

    def launch(self, host: str, argv: Sequence[str]) -> None:
        if host not in self._machines:
            self._power_on(host)
        self._programs[host] = self._spawn([*self._inside(host).split(), *argv])

    def _spawn(self, argv: Sequence[str]) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self._end.enter_context(process)
        self._end.callback(process.kill)
        return process

    def _inside(self, host: str) -> str:
        return f"nsenter --net --target {self._machines[host].pid}"

    def _power_on(self, host: str) -> None:
        machine = self._spawn(["unshare", "--net", "cat"])
        self._machines[host] = machine
        assert machine.stdin is not None
        assert machine.stdout is not None
        machine.stdin.write(b"\n")
        machine.stdout.readline()  # The echo shows that the namespace exists.
        subnet = SUBNETS[host]
        inside = self._inside(host)
        _run(f"ip link add to_{host} up type veth peer name eth netns {machine.pid}")
        _run(f"{inside} ip address add {subnet}.2/24 dev eth")
        _run(f"{inside} ip link set eth up")
        _run(f"{inside} ip route add default via {subnet}.1")
        _run(f"ip address add {subnet}.1/24 dev to_{host}")

    def kill(self, host: str) -> None:
        program = self._programs.pop(host)
        program.kill()
        program.wait()

    def power_loss(self, host: str) -> None:
        _run(f"ip link delete to_{host}")
        self.kill(host)
        self._machines.pop(host).communicate()

    def cut(self, links: Sequence[Link] = BOTH_WAYS, action: Action = "drop") -> None:
        matches = [f"iifname to_{link.source} oifname to_{link.target} meta l4proto tcp" for link in links]
        rules = [f"add rule ip router cuts {match} {action}" for match in matches]
        _run("nft " + " ; ".join(rules))

    def heal(self) -> None:
        _run("nft flush chain ip router cuts")

    def limit(self, rate_kib_s: int) -> None:
        _run(f"tc qdisc add dev to_b root tbf rate {rate_kib_s}kibps burst 16k latency 200ms")
        self._slowdowns.callback(_run, "tc qdisc delete dev to_b root")

    def speed_up(self) -> None:
        self._slowdowns.close()

    def delay(self, seconds: float) -> None:
        """Route all packets through a TUN device, because not every kernel has netem."""
        device = os.open(TUN, os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"slow", TUN_WITHOUT_HEADER))
        _run("ip link set slow up txqueuelen 20000")
        _run("ip route add default dev slow table 7")
        for host in SUBNETS:
            _run(f"ip rule add iif to_{host} table 7")
            self._slowdowns.callback(_run, f"ip rule delete iif to_{host} table 7")
        packets = queue.SimpleQueue[tuple[float, bytes]]()

        def read() -> None:
            while packet := os.read(device, MAX_PACKET_BYTES):
                packets.put((time.monotonic() + seconds, packet))

        def write() -> None:
            while True:
                due_s, packet = packets.get()
                wait_s = due_s - time.monotonic()
                if wait_s > 0:
                    time.sleep(wait_s)
                os.write(device, packet)

        threading.Thread(target=read, daemon=True).start()
        threading.Thread(target=write, daemon=True).start()


def _enter_new_namespaces() -> None:
    files = {"setgroups": "deny", "uid_map": f"0 {os.getuid()} 1", "gid_map": f"0 {os.getgid()} 1"}
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWUSER | CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a user namespace; allow that, or leave out --kernel")
    for name, text in files.items():
        Path("/proc/self", name).write_text(text)


def _run(words: str) -> None:
    """Run a program whose arguments contain no spaces."""
    subprocess.run(words.split(), env={"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}, check=True)
