"""Judges whether a change of the firewall would cut the caller's own access."""

from __future__ import annotations

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict
from kvorum.firewall import stored
from kvorum.firewall.model import CLUSTER_FILE
from kvorum.firewall.stored import Reader, Target
from kvorum.interface import Context


def refuse_lockout(ctx: Context, target: Target, before: Reader, after: Reader) -> None:
    """Raise ``Conflict`` if the change may lock the caller out. Every change of an active firewall may."""
    address, node = ctx.identity.address, ctx.store.node
    if stored.enables(after(CLUSTER_FILE)) and stored.has_consent(after(stored.CONSENT_FILE)):
        raise Conflict(f"the change may cut the access from {address} to node '{node}'").because(
            ErrorCode.FIREWALL_CUTS_ACCESS, address=address, node=node, port=8006
        )
