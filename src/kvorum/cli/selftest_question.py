"""Asks for a node's name before ``pvecm selftest`` lets that node fail."""

from __future__ import annotations

import contextlib
from typing import Any

from kvorum.cli.ask import NotConfirmed, Read, Values
from kvorum.cli.client import Client
from kvorum.cli.failures import CommandFailure


def confirmation(client: Client, parameters: Values, read: Read = input) -> dict[str, str]:
    """Returns the parameter ``confirm`` if it is needed and missing. Raises ``CommandFailure``."""
    node = parameters.get("drill") or parameters.get("pull-plug") or parameters.get("outage")
    if not node or "confirm" in parameters:
        return {}
    plan: Any = client.call("GET", "/kvorum/cluster/selftest/plan", dict(parameters))
    if plan["obstacles"]:
        raise CommandFailure("\n".join(plan["obstacles"]))
    with contextlib.suppress(EOFError):
        if read(f"{plan['text']}\nType the node's name to go on: ").strip() == node:
            return {"confirm": str(node)}
    raise NotConfirmed("not confirmed: nothing was changed")
