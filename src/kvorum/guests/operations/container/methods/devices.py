"""The API method that lists the devices of a node that containers commonly get."""

from __future__ import annotations

import asyncio
from pathlib import Path

from kvorum.api.declaration import Context, NodeName, Parameters, RootOnly, Where, method

_USUAL = (
    "dri/renderD*", "dri/card*", "net/tun", "kfd", "nvidia*", "accel/accel*", "apex_*", "ttyUSB*", "ttyACM*",
)  # fmt: skip


class DevicesOfNode(Parameters):
    node: NodeName


@method(
    "GET", "/kvorum/nodes/{node}/container-devices", permission=RootOnly(), where=Where.NODE, protected=True
)
async def devices(ctx: Context, p: DevicesOfNode) -> list[str]:
    """List the node's graphics cards, accelerators, serial adapters and /dev/net/tun, for containers."""

    def find() -> list[str]:
        paths = (path for pattern in _USUAL for path in sorted(Path("/dev").glob(pattern)))
        return [str(path) for path in paths if path.is_char_device()]

    return await asyncio.to_thread(find)
