"""The creation of applications, each with its own links to the nodes."""

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from bench.backends.live.application import LiveApplication, resolve_launch
from bench.backends.live.external_clients import ExternalClients
from bench.backends.live.files import RunFiles
from bench.backends.live.layout import API_BASE, OWN_API_BASE, lay_out_application
from bench.backends.live.links import LiveLinks
from bench.backends.live.ports import Ports
from bench.cluster.backend.state import ClusterState
from bench.systems.protocol import NodePlan, System
from faults.active import ActiveFaults
from faults.kinds.mechanisms import Launch
from faults.links import Address
from faults.network.toxiproxy import ToxiproxyServer
from faults.nodes import NodeState
from faults.syscalls.interceptor import SyscallInterceptor


@dataclass
class ApplicationFactory:
    state: ClusterState
    system: System
    recording: RunFiles
    log: logging.Handler
    ports: Ports
    links: LiveLinks
    external: ExternalClients
    toxiproxy_binary: Path
    _dials: dict[str, Mapping[Address, Address]] = field(default_factory=dict, init=False)
    """Each application's map from node address to proxy address. A later application of the same name reuses it."""

    def create(
        self, name: str, launch: Launch, plans: Mapping[str, NodePlan], faults: ActiveFaults[str, NodeState]
    ) -> LiveApplication:
        self.state.lifecycle.require_open()
        launch = resolve_launch(name, launch, plans)
        if name not in self._dials:
            self._add_links_of(name, plans)

        def new_interceptor() -> SyscallInterceptor:
            interceptor = SyscallInterceptor(self._dials[name], datagram_filters=self.links.datagram_filters(name))
            self.links.follow_connections(interceptor)
            return interceptor

        home = self.recording.node_folder(name)
        return LiveApplication(name, launch, home, new_interceptor, self.log, self.state.timeline, faults)

    def _add_links_of(self, application: str, plans: Mapping[str, NodePlan]) -> None:
        dial, routes = lay_out_application(application, plans, self.ports, self.system.definition.fixed_ports)
        for number, route in enumerate(routes):
            if route.port_name in plans[route.link.target].externals:  # The history lacks these requests.
                routes[number] = self.external.via_relay(route)
        api = self.ports.first_free(OWN_API_BASE)
        server = ToxiproxyServer(self.toxiproxy_binary, api, routes, self.recording.toxiproxy_log)
        self.links.api.serve(self.links.proxies, application, self.ports.first_free(API_BASE).port)
        self.links.add_application(application, server)
        self._dials[application] = dial
