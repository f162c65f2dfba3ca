"""Workload clients in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from bench.core.cluster import NoSuchNodeError
from bench.core.operations import Operation
from bench.core.workload import ClientState, OpGenerator, Rate
from bench.simulated.world import VirtualWorld


class SimulatedWorkers:
    """One client per operation generator. `resolve` maps a name or role to a node."""

    def __init__(
        self,
        world: VirtualWorld,
        scripts: Sequence[tuple[int, OpGenerator]],
        nodes: Sequence[str],
        *,
        pace: Rate,
        resolve: Callable[[str], str],
    ) -> None:
        self._world = world
        self._random = world.engine.random(f"workers/{scripts[0][0] if scripts else ''}").random
        self._clients = [(number, ClientState(script, nodes, turn)) for turn, (number, script) in enumerate(scripts)]
        self._pace = pace
        self._resolve = resolve
        self._working = False
        self._under_way = 0

    @property
    def idle(self) -> bool:
        return not self._under_way

    def acknowledged(self) -> int:
        return sum(talker.acknowledged for _, talker in self._clients)

    def start(self, *, at_once: bool = False) -> None:
        self._working = True
        for client in self._clients:
            if at_once:
                self._ask(client)
            else:
                self._rest(client, 0.0)

    def stop(self) -> None:
        self._working = False

    def _rest(self, client: tuple[int, ClientState], asking_s: float) -> None:
        self._world.engine.after(self._pace.wait_s(asking_s, self._random()), self._ask, client)

    def _ask(self, client: tuple[int, ClientState]) -> None:
        number, talker = client
        if not self._working or talker.asks is None:
            return
        try:
            node = self._resolve(talker.node)
        except NoSuchNodeError:
            talker.move_on()
            self._rest(client, 0.0)
            return

        def told(operation: Operation) -> None:
            self._under_way -= 1
            talker.on_response(operation)
            self._rest(client, operation.completed_s - operation.invoked_s)

        # Count the request afterwards: `call` raises ValueError for one that cannot be sent.
        self._world.call(number, node, talker.asks, told)
        self._under_way += 1
