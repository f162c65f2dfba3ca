"""The capabilities that live clusters lack: always, on this machine, or for a given system."""

from bench import option_name
from bench.backends.live.monitoring.prometheus import find_prometheus
from bench.core.capabilities import CAPABILITIES, NEEDS_INTERCEPTOR, NOT_LIVE
from bench.systems.spec import SystemSpec
from bench.workloads import FUNCTIONS
from faults.errors import UserError
from faults.host import host
from faults.network.child_sockets import why_no_packet_drops
from faults.processes import syscall_probe, wall_clock
from faults.syscalls import seccomp


def why_unsupported_here(need: str, system: SystemSpec) -> str | None:
    """Return why this machine or the versions in `system` rule out the capability `need`, or None."""
    if need == "upgrades" and len(set(system.versions)) < 2:
        return f"there is only one version; name two, as in {option_name('system')} etcd@3.5.17,etcd@3.6.14"
    if need in ("packet_drops", "strand"):
        return why_no_packet_drops()
    if need == "clock_jump":
        return wall_clock.why_unavailable()
    if need == "prometheus":
        return why_no_prometheus()
    return NOT_LIVE.get(need) or host.LACKS.get(need) or why_no_interceptor(need)


def unsupported_here(system: SystemSpec) -> frozenset[str]:
    """Return the capabilities, such as "clock_jump", that `system` or this machine lacks. May raise UserError."""
    definition = system.definition
    lacking = {need for need in (*CAPABILITIES, *FUNCTIONS) if definition.why_unsupported(need)}
    candidates = (*NOT_LIVE, *NEEDS_INTERCEPTOR, "clock_jump", "upgrades", "packet_drops", "strand")
    return frozenset(lacking | {need for need in candidates if why_unsupported_here(need, system)})


def why_no_interceptor(need: str) -> str | None:
    """Return why this machine cannot intercept syscalls as the capability `need` requires, or else None."""
    why = syscall_probe.why_unavailable() if need in NEEDS_INTERCEPTOR else None
    if why is not None:
        return f"disk faults and applications need the syscall interceptor: {why}"
    if need == "after_file_syscalls" and not seccomp.can_stop_after_call():
        return "a fault after a file syscall needs Linux 5.19 or newer; faults before a call still work"
    return None


def why_no_prometheus() -> str | None:
    try:
        find_prometheus()
    except UserError as error:
        return str(error)
    return None
