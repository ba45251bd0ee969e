"""Tests, in a network namespace of its own, that the kernel tells of a changed interface."""

import subprocess
import sys

SCRIPT = """
import asyncio, subprocess
from kvorum.host_network import kernel

async def main():
    event = asyncio.ensure_future(anext(kernel.changes()))
    await asyncio.sleep(0)
    assert not event.done()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    await event

asyncio.run(main())
"""


def test_a_changed_interface_is_an_event() -> None:
    subprocess.run(["unshare", "--net", sys.executable, "-c", SCRIPT], check=True, timeout=120)
