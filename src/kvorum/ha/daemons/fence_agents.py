"""Runs fence agents: programs that switch a machine off through its BMC, power strip or hypervisor.

The interface is the one that Debian's package ``fence-agents`` uses. An agent reads its options from standard
input, and reports the result in its exit status.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from kvorum.core import programs
from kvorum.core.connection_errors import without_secrets
from kvorum.core.errors import KvorumError
from kvorum.core.programs import PIPE, STDOUT
from kvorum.ha.fencing.fence_devices import (
    FenceDevice,
    agent_input,
    is_secret,
    levels,
    options_obstacle,
    power_switch_obstacle,
)
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import FENCING, broken_fence_levels, fence_devices
from kvorum.store import Store

FOLDER = Path("/usr/sbin")
QUESTION_S = 40
"""The time limit for the actions ``metadata`` and ``status``, unless the device has a ``timeout``."""
_OFF = 2
"""The exit status of a fence agent's ``status`` action if the machine is off."""
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
_LOG_PREFIX = re.compile(r"^(\d{4}-\d\d-\d\d [\d:,]+ )?(ERROR|WARNING): ")
_USAGE_HINT = "Please use '-h' for usage"
_MAX_ERROR = 600
_obstacles: dict[tuple[Path, int], str] = {}
"""The result of ``power_switch_obstacle`` for each agent's file and the time of its last change."""


class MissingAgent(KvorumError):
    """A fence agent is not installed on this node."""


def secret_path(device: str) -> str:
    """Returns the path of the file that holds a fence device's secrets, as lines such as ``password=…``."""
    return f"priv/ha-fence/{device}"


def devices_of(store: Store, node: str) -> list[list[FenceDevice]]:
    """Returns the devices that switch a node off, as one list per fencing level, lowest level first."""
    return levels(fence_devices(read_file(store, FENCING)).entries.values(), node)


async def switch(store: Store, node: str, action: str) -> str:
    """Switch a node ``off`` or ``on``. Returns a comma-separated list of the fence devices used.

    The devices are grouped in levels. A level succeeds if all its devices succeed. Raises ``KvorumError`` if
    no level succeeds.
    """
    device_levels, broken = devices_of(store, node), broken_fence_levels(read_file(store, FENCING), node)
    switched, failures = list[str](), list[str]()
    # "off" stops at the first level that succeeds. "on" needs all levels: any level may have cut the power.
    for level in device_levels if action == "off" else reversed(device_levels):
        if action == "off" and (name := broken.get(level[0].level)):
            # The unusable entry may be the one that cuts the node's second power supply.
            failures.append(f"{name}: its entry in {FENCING} has a mistake, so its level is skipped.")
            continue
        results = await asyncio.gather(
            *(run(store, device, action, device.time_limit) for device in level), return_exceptions=True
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
    status = await run(store, device, "status", device.timeout or QUESTION_S, ok_statuses=(0, _OFF))
    return "off" if status == _OFF else "on"


async def run(
    store: Store, device: FenceDevice, action: str, timeout_s: float, *, ok_statuses: Sequence[int] = (0,)
) -> int:
    """Run a device's fence agent with ``action``, and return the exit status.

    Raises ``KvorumError`` if the agent is no power switch, can't be started, times out, or exits with a
    status that is not in ``ok_statuses``.
    """
    file = store.read(secret_path(device.id))
    secret = file.text if file is not None else ""
    try:
        await check_power_switch(device.agent, device.options)
        status, output, _ = await _call(device.agent, agent_input(device, action, secret), timeout_s, STDOUT)
    except KvorumError as error:
        raise KvorumError(f"{device.id}: {error}") from None
    if status not in ok_statuses:
        secrets = [line.partition("=")[2] for line in secret.splitlines()]
        secrets += [value for key, value in device.options.items() if is_secret(key)]
        raise KvorumError(f"{device.id}: {_errors(output, secrets) or f'exit status {status}'}")
    return status


async def check_power_switch(agent: str, options: Iterable[str]) -> None:
    """Raise ``KvorumError`` unless ``agent`` switches a machine's power. It may be a ``MissingAgent``.

    ``options`` has the names of the options that the agent gets.
    """
    if obstacle := options_obstacle(options):
        raise KvorumError(obstacle)
    file = FOLDER / agent
    try:
        key = (file, (await asyncio.to_thread(file.stat)).st_ctime_ns)
    except OSError as error:
        raise _missing(agent, error) from None
    if key not in _obstacles:
        status, metadata, errors = await _call(agent, "action=metadata\n", QUESTION_S, PIPE)
        if status:  # not remembered, because the agent may only lack a package
            reason = _errors(errors or metadata, ()) or f"exit status {status}"
            raise KvorumError(f"{agent} fails to describe itself (action=metadata): {reason}")
        _obstacles[key] = power_switch_obstacle(agent, metadata)
    if _obstacles[key]:
        raise KvorumError(_obstacles[key])


async def _call(agent: str, text: str, timeout_s: float, stderr: int) -> tuple[int, str, str]:
    """Run an agent with ``text`` as its input. Returns its exit status, its output and its error output."""
    try:
        # The agent's children are killed too. A surviving ipmitool could cut the power that HA has restored.
        result = await programs.run(
            [FOLDER / agent], timeout_s, text.encode(), stderr=stderr, env={"PATH": _PATH}
        )
    except TimeoutError:
        raise KvorumError(
            f"{agent} did not end within {timeout_s:g} s. If the device is that slow, raise its --timeout."
        ) from None
    except OSError as error:
        raise _missing(agent, error) from None
    return result.status, result.output, result.errors


def _missing(agent: str, error: OSError) -> MissingAgent:
    return MissingAgent(f"{agent} can't be run: {error.strerror}. Install the package fence-agents.")


def _errors(output: str, secrets: Sequence[str]) -> str:
    """Returns an agent's messages in one line, without time stamps and secrets."""
    output = without_secrets(output, secrets)
    lines = [_LOG_PREFIX.sub("", line.strip()) for line in output.splitlines()]
    text = "; ".join(dict.fromkeys(line for line in lines if line and line != _USAGE_HINT))
    return text if len(text) <= _MAX_ERROR else f"{text[: _MAX_ERROR // 2]} … {text[-_MAX_ERROR // 2 :]}"
