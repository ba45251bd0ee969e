"""Implements ``pvecm adopt``, which makes the store writable again after nodes are lost for good.

Even with a majority, the store stays read-only as long as a missing node may have changes that the online
nodes lack. The command accepts the loss of those changes, and continues with this node's configuration.
"""

from __future__ import annotations

import asyncio
import logging

from pydantic import Field

from kvorum.core.errors import Conflict, DeadlineExceeded, ParameterError
from kvorum.interface import (
    Boolean,
    Command,
    Context,
    NoParameters,
    Parameters,
    RootOnly,
    TaskLog,
    Work,
    method,
)
from kvorum.store import Membership

_WAIT_S = 30.0
_log = logging.getLogger(__name__)


class Adopt(Parameters):
    yes: Boolean = Field(
        False,
        description=(
            "Confirm that the offline nodes that this node waits for are lost for good. Changes to /etc/pve "
            "that only they have are lost too."
        ),
        json_schema_extra={
            "confirm": {
                "method": "GET /kvorum/cluster/adopt",
                "given": [],
                "show": "This node is {value}.\n"
                "If it continues without them, their newer changes are lost, even if they come back later.",
                "ask": "Continue without them (yes/no)? ",
                "accepted": "1",
            }
        },
    )


@method("GET", "/kvorum/cluster/adopt", permission=RootOnly(), protected=True)
async def waiting_for(ctx: Context, p: NoParameters) -> str:
    """Get a sentence that says which offline nodes this node is waiting for, and when they were last seen.

    If the online nodes have never met the offline nodes, the sentence has no names and no time.

    The call works only while this node is read-only because offline nodes may have newer changes.
    """
    return _read_only_reason(ctx.store.membership)


@method("POST", "/kvorum/cluster/adopt", permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvecm adopt"),))  # fmt: skip
async def adopt(ctx: Context, p: Adopt) -> Work:
    """Stop waiting for offline nodes, and make /etc/pve writable again. Even with a majority online, the
    cluster waits for nodes that may have newer changes. This call gives up those changes. They stay lost even
    if the offline nodes come back.
    """
    reason, who, store = _read_only_reason(ctx.store.membership), ctx.identity.name, ctx.store
    if not p.yes:
        raise ParameterError(
            {"yes": (f"this node is {reason}; to give these changes up, run the command again with --yes")}
        )

    async def run(log: TaskLog) -> None:
        log.line(f"this node is {reason}")
        log.line(
            f"{who} gave up the changes that only the missing nodes have; the cluster continues with the "
            "configuration of this node"
        )
        _log.warning("%s adopts this node's configuration (pvecm adopt); the node was %s", who, reason)
        await store.adopt()
        try:
            async with asyncio.timeout(_WAIT_S):
                async for membership in store.watch_membership():
                    if membership.quorate:
                        break
        except TimeoutError:
            raise DeadlineExceeded(
                f"the node is still read-only after {_WAIT_S:g} s: {store.membership.reason}"
            ) from None
        online = ", ".join(store.membership.online)
        log.line(
            f"the cluster continues with the configuration of {online or store.node}; "
            "changes are possible again"
        )

    return Work("clusteradopt", "", run)


def _read_only_reason(membership: Membership) -> str:
    """Returns why the node is read-only.

    Raises ``Conflict`` if the node is writable, or if ``pvecm adopt`` would not help.
    """
    if membership.quorate:
        raise Conflict("nothing to adopt: this node waits for no other node, and changes are possible")
    if not membership.adoptable:
        raise Conflict(f"'pvecm adopt' does not help here: {membership.reason}")
    return membership.reason.partition(";")[0]  # drop the advice that follows the semicolon
