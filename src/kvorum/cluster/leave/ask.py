"""Asks the other nodes whether they have removed this node. A node that is cut off has no other way to know.

This node connects with TLS, and verifies the other node's name and certificate with the cluster's CA. It then
sends the fingerprint of its own certificate. The answer only says whether the node with that fingerprint was
removed.
"""

from __future__ import annotations

import asyncio
import ssl
from datetime import UTC, datetime

import aiohttp

from kvorum.cluster.keys.node_files import CA
from kvorum.cluster.leave.removal import own_fingerprint
from kvorum.cluster.leave.removed import Removed
from kvorum.store import Member, Store

PORT = 8006
_TIMEOUT = aiohttp.ClientTimeout(total=5, connect=3)


async def ask_if_removed(store: Store, port: int = PORT) -> Removed | None:
    """Ask all other nodes whether this node was removed. Returns the first confirmation, or ``None``."""
    authority, fingerprint = store.read(CA), own_fingerprint(store, store.node)
    others = [member for member in store.membership.members if member.name != store.node]
    if authority is None or not fingerprint or not others:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=authority.text)
    async with aiohttp.ClientSession(timeout=_TIMEOUT) as session:
        answers = await asyncio.gather(*(_ask(session, context, peer, fingerprint, port) for peer in others))
    return next((answer for answer in answers if answer is not None), None)


async def _ask(
    session: aiohttp.ClientSession, context: ssl.SSLContext, member: Member, fingerprint: str, port: int
) -> Removed | None:
    host = f"[{member.address}]" if ":" in member.address else member.address
    try:
        async with session.get(
            f"https://{host}:{port}/api2/json/kvorum/cluster/removed",
            params={"fingerprint": fingerprint},
            ssl=context,
            server_hostname=f"{member.name}.nodes.kvorum",
        ) as response:
            body = await response.json(content_type=None)
        row = body.get("data") if response.status == 200 and isinstance(body, dict) else None
        return (
            Removed(row["node"], fingerprint, int(row["time"]), row["by"]) if isinstance(row, dict) else None
        )
    except (aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError):
        return None  # an unreachable node or a malformed answer proves nothing


def removal_message(removed: Removed, cluster: str) -> str:
    """Returns the message that a removed node shows: what happened, and what the admin should do."""
    when = datetime.fromtimestamp(removed.time, UTC).strftime("%Y-%m-%d %H:%M UTC")
    return (
        f"this node was removed from cluster '{cluster}' by {removed.by} at {when}, so its data is "
        "outdated and it can't change anything; run 'pvecm leave' here to make it a standalone node, "
        "which can join again"
    )
