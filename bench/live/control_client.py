"""Speaking to a running bench from another terminal."""

from __future__ import annotations

import sys
from typing import Any

from bench.live import registry
from bench.live.registry import Registered
from faults.errors import UserError

TIMEOUT_S = 30


def find(cluster: str) -> Registered:
    """Where the running cluster of this name is asked. Raises UserError."""
    entry = registry.look_up(cluster)
    if entry is None:
        others = ", ".join(registry.running())
        way_out = f"running: {others}; choose with --name" if others else "start one with: python -m bench up 3"
        raise UserError(f"no cluster named {cluster} is running ({way_out})")
    return entry


def send_command(cluster: str, command: str, **arguments: object) -> dict[str, Any]:
    """Have the running cluster of this name perform a command. Raises UserError.

    What the bench did to the cluster without being asked is printed on stderr.
    """
    entry = find(cluster)
    import requests  # Slow to import, and not needed to report that no cluster runs.

    with requests.Session() as session:
        session.trust_env = False
        try:
            headers = {"Authorization": f"Bearer {entry.token}"}
            response = session.post(f"{entry.url}/{command}", json=arguments, headers=headers, timeout=TIMEOUT_S)
            body = response.json()
        except requests.RequestException as error:
            raise UserError(f"the bench of {cluster} (pid {entry.pid}) does not answer: {error}") from error
    if response.status_code != 200:
        raise UserError(str(body.get("error")))
    for words in body.pop("warnings", ()):
        print(f"bench: {words}", file=sys.stderr)
    return dict(body)
