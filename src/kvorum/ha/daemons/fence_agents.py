"""Runs fence agents: programs that switch a machine off through its BMC, power strip or hypervisor.

The interface is the one that Debian's package ``fence-agents`` uses. An agent reads its options from standard
input, and reports the result in its exit status.
"""

from __future__ import annotations

import asyncio
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import Sequence
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.ha.changes import read_file
from kvorum.ha.config import FENCING, fence_devices
from kvorum.ha.fence_devices import FenceDevice, agent_input, levels
from kvorum.store import Store

FOLDER = Path("/usr/sbin")
TIMEOUT_S = 40.0
_OFF = 2
"""The exit status of a fence agent's ``status`` action if the machine is off."""


def secret_path(device: str) -> str:
    """Returns the path of the file that holds a fence device's password, as a line ``password=…``."""
    return f"priv/ha-fence/{device}"


def devices_of(store: Store, node: str) -> list[list[FenceDevice]]:
    """Returns the devices that switch a node off, as one list per fencing level, lowest level first."""
    return levels(fence_devices(read_file(store, FENCING)).entries.values(), node)


async def switch(store: Store, node: str, action: str) -> str:
    """Switch a node ``off`` or ``on``. Returns a comma-separated list of the fence devices used.

    The devices are grouped in levels. A level succeeds if all its devices succeed. Raises ``KvorumError`` if
    no level succeeds.
    """
    device_levels = devices_of(store, node)
    switched, failures = list[str](), list[str]()
    # "off" stops at the first level that succeeds. "on" needs all levels: any level may have cut the power.
    for level in device_levels if action == "off" else reversed(device_levels):
        results = await asyncio.gather(
            *(run(store, device, action) for device in level), return_exceptions=True
        )
        failed = [result for result in results if isinstance(result, BaseException)]
        for error in failed:
            if not isinstance(error, KvorumError):
                raise error
        if not failed:
            switched += [device.id for device in level]
            if action == "off":
                break
        failures += [str(error) for error in failed]
    if not switched:
        raise KvorumError(" ".join(failures) or f"node {node} has no fence device")
    return ", ".join(switched)


async def power_state(store: Store, device: FenceDevice) -> str:
    """Ask a device for its machine's power state, and return ``on`` or ``off``. Raises ``KvorumError``."""
    return "off" if await run(store, device, "status", ok_statuses=(0, _OFF)) == _OFF else "on"


async def run(store: Store, device: FenceDevice, action: str, *, ok_statuses: Sequence[int] = (0,)) -> int:
    """Run a device's fence agent with ``action``, and return the exit status.

    Raises ``KvorumError`` if the agent can't be started, times out, or exits with a status that is not in
    ``ok_statuses``.
    """
    file = store.read(secret_path(device.id))
    secret = file.text if file is not None else ""
    try:
        process = await asyncio.create_subprocess_exec(
            str(FOLDER / device.agent), stdin=PIPE, stdout=PIPE, stderr=STDOUT, env={"PATH": _PATH}
        )
    except OSError as error:
        raise KvorumError(
            f"{device.id}: {device.agent} can't be run: {error.strerror}. Install the package fence-agents."
        ) from None
    try:
        async with asyncio.timeout(TIMEOUT_S):
            output, _ = await process.communicate(agent_input(device, action, secret).encode())
    except TimeoutError:
        raise KvorumError(f"{device.id}: {device.agent} did not end within {TIMEOUT_S:g} s.") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode not in ok_statuses:
        text = _mask_secrets(output.decode("utf-8", "replace"), secret).strip().splitlines()
        raise KvorumError(f"{device.id}: {text[-1] if text else f'exit status {process.returncode}'}")
    assert process.returncode is not None
    return process.returncode


_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"


def _mask_secrets(text: str, secret: str) -> str:
    """Mask the passwords in a fence agent's output. ``secret`` holds them as ``password=…`` lines."""
    for line in secret.splitlines():
        if value := line.partition("=")[2]:
            text = text.replace(value, "…")
    return text
