"""Tests new addresses before Corosync uses them, by checking that the nodes reach each other.

Each node opens TLS connections to the other nodes, using the addresses under test at both ends. A different
machine may answer at such an address, so the node checks that each certificate belongs to the expected node.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping

from kvorum.cluster.keys.node_files import local_addresses, trusting_nodes
from kvorum.core.connection_errors import describe
from kvorum.store import Store

PORT = 8006
REACH_S = 4.0


async def probe_addresses(
    store: Store, source: str, others: Mapping[str, str], port: int = PORT
) -> list[str]:
    """Connect from this node's address ``source`` to other nodes, and return a message for each failure.

    ``others`` maps node names to the addresses to test.
    """
    local = local_addresses()
    if source not in local:
        return [
            f"address '{source}' is not configured on node '{store.node}' (it has "
            f"{', '.join(local) or 'none'}); configure it on an interface first"
        ]
    context = trusting_nodes(store)
    if context is None:
        return [f"node '{store.node}' has no certificates to verify the other nodes"]
    pairs = sorted(others.items())
    errors = await asyncio.gather(
        *(_connect_error(context, source, node, address, port) for node, address in pairs)
    )
    return [
        f"node '{store.node}' can't reach node '{node}' at '{address}' from '{source}': {error}"
        for (node, address), error in zip(pairs, errors, strict=True)
        if error
    ]


async def _connect_error(context: ssl.SSLContext, source: str, node: str, address: str, port: int) -> str:
    try:
        async with asyncio.timeout(REACH_S):
            _, writer = await asyncio.open_connection(
                address,
                port,
                ssl=context,
                server_hostname=f"{node}.nodes.kvorum",
                local_addr=(source, 0),
            )
    except TimeoutError:
        return f"no answer within {REACH_S:g} s"
    except ssl.SSLError as error:
        return f"another machine answers at this address ({describe(error)})"
    except OSError as error:
        return describe(error)
    writer.close()
    return ""
