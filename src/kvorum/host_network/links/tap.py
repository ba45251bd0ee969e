"""Creates and changes tap devices. A tap is the host's side of a network card, and is attached to a bridge.

A tap exists only as long as a process holds its descriptor. So no tap is left behind, even if the daemon or
QEMU is killed. QEMU gets the descriptor from the daemon, and needs no access to /dev/net/tun.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestError
from kvorum.core.own_interfaces import ISOLATING_GROUP, VNET_GROUP, group_of
from kvorum.core.small_files import value_in
from kvorum.host_network import rtnetlink
from kvorum.host_network.links import wiring
from kvorum.host_network.links.filter import Port
from kvorum.host_network.links.nic import Nic
from kvorum.host_network.links.vlan import Bridge, Cable, cable

_TUNSETIFF = 0x400454CA  # linux/if_tun.h
_IFF_TAP, _IFF_NO_PI, _IFF_VNET_HDR, _IFF_MULTI_QUEUE = 0x0002, 0x1000, 0x4000, 0x0100
DEADLINE_S = 10.0


def bridge_exists(name: str) -> bool:
    """Returns whether this node has a bridge with this name."""
    return Path(f"/sys/class/net/{name}/bridge").is_dir()


def bridges() -> frozenset[str]:
    """Returns the names of this node's bridges."""
    return frozenset(path.parent.name for path in Path("/sys/class/net").glob("*/bridge"))


def tap_name(vmid: int, number: int) -> str:
    """Returns the name of the tap for a guest's card ``netNUMBER``."""
    return f"tap{vmid}i{number}"


def tap_port(vmid: int, key: str, nic: Nic) -> Port:
    """Returns a VM's card for the firewall."""
    return Port(tap_name(vmid, int(key[3:])), vmid, key, nic)


@dataclass(frozen=True, slots=True)
class OpenTap:
    """An open tap that is attached to a bridge.

    It has one descriptor per queue. The caller must close the descriptors.
    """

    fds: tuple[int, ...]
    mtu: int
    one_way: bool = False
    """Whether the rate limit covers only the traffic that the guest receives.

    This happens if the kernel lacks the traffic-control action ``police``.
    """


async def open_tap(vmid: int, key: str, nic: Nic) -> OpenTap:
    """Create the tap for a network card, attach it to the card's bridge, and bring it up.

    The tap has a name like ``tap100i0``, and gets the card's VLANs and rate limit. Raises a ``GuestError``
    that names the card, the bridge or the interface.
    """
    if nic.bridge is None:
        raise ValueError(f"{key} has no bridge")
    name = tap_name(vmid, int(key[3:]))
    try:
        async with asyncio.timeout(DEADLINE_S):
            return await asyncio.to_thread(_open, name, key, nic, nic.bridge)
    except TimeoutError:
        raise GuestError(
            f"'{name}' could not be connected to '{nic.bridge}' within {DEADLINE_S:g} s"
        ) from None


async def change_tap(vmid: int, key: str, old: Nic, new: Nic) -> bool:
    """Change the bridge, VLANs and rate limit of a running guest's tap.

    ``old`` and ``new`` must both name a bridge. If the kernel refuses the change, this function restores the
    old settings and raises ``GuestError``.

    Returns true if the new rate limit applies in only one direction (see ``OpenTap.one_way``).
    """
    return await change_port(tap_name(vmid, int(key[3:])), key, old, new)


async def change_port(name: str, key: str, old: Nic, new: Nic) -> bool:
    """Like ``change_tap``, for any device that is the host's side of a card."""
    if _network(old) == _network(new) and old.rate_bytes_s == new.rate_bytes_s:
        return False
    try:
        async with asyncio.timeout(DEADLINE_S):
            return await asyncio.to_thread(_change, name, key, old, new)
    except TimeoutError:
        raise GuestError(
            f"'{name}' could not be changed within {DEADLINE_S:g} s, but the kernel may still change it"
        ) from None


def open_vhost() -> int | None:
    """Open /dev/vhost-net, the kernel's virtio-net back end. Returns ``None`` if it is not available."""
    with contextlib.suppress(OSError):
        return os.open("/dev/vhost-net", os.O_RDWR | os.O_CLOEXEC)
    return None


def read_bridge(name: str, root: Path = Path("/sys/class/net")) -> Bridge:
    """Returns a bridge's current state from sysfs. Raises ``GuestError`` if the bridge does not exist."""
    folder = root / name
    if not (folder / "bridge").is_dir():
        raise GuestError(
            f"bridge '{name}' does not exist on this node; create it with 'pvenode network bridge"
            f"{'' if name == 'vmbr0' else f' --bridge {name}'}', or choose another bridge for the guest's "
            "network card"
        ).because(ErrorCode.BRIDGE_MISSING, bridge=name)
    vlan_aware = value_in(folder / "bridge" / "vlan_filtering") == "1"
    ports = sorted(path.name for path in (folder / "brif").iterdir()) if (folder / "brif").is_dir() else []
    mtu, group = int((folder / "mtu").read_text()), group_of(name, root)
    is_vnet = group in (VNET_GROUP, ISOLATING_GROUP)
    return Bridge(name, vlan_aware, mtu, tuple(ports), is_vnet, group == ISOLATING_GROUP)


def _open(name: str, key: str, nic: Nic, bridge: str) -> OpenTap:
    plan = cable(key, nic, read_bridge(bridge))
    descriptors: list[int] = []
    try:
        for _ in range(plan.queues):
            descriptors.append(_open_queue(name, plan.queues > 1))
        one_way = plug(name, key, plan)
    except BaseException as error:
        for descriptor in descriptors:
            os.close(descriptor)
        if isinstance(error, OSError):
            raise GuestError(f"'{name}' can't be connected to '{plan.bridge}': {error}") from error
        raise
    return OpenTap(tuple(descriptors), plan.mtu, one_way)


def _open_queue(name: str, multi_queue: bool) -> int:
    try:
        descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_CLOEXEC)
    except OSError as error:
        raise GuestError(f"'/dev/net/tun' can't be opened: {error.strerror}") from error
    flags = _IFF_TAP | _IFF_NO_PI | _IFF_VNET_HDR | (_IFF_MULTI_QUEUE if multi_queue else 0)
    try:
        fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH22x", name.encode(), flags))
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _change(name: str, key: str, old: Nic, new: Nic) -> bool:
    """Does the work of ``change_tap``. This call blocks."""
    assert old.bridge is not None and new.bridge is not None
    connect = _change_rate if _network(old) == _network(new) else _replug
    plan = cable(key, new, read_bridge(new.bridge))
    try:
        return connect(name, key, plan)
    except Exception as error:
        try:
            connect(name, key, cable(key, old, read_bridge(old.bridge)))
        except GuestError as undo_error:
            raise GuestError(f"{error}; the old settings can't be restored either: {undo_error}") from error
        raise


def _network(nic: Nic) -> tuple[object, ...]:
    """Returns the settings that decide which network a card reaches."""
    return nic.bridge, nic.tag, nic.trunks


def _change_rate(name: str, key: str, plan: Cable) -> bool:
    """Replace a tap's rate limit without interrupting its traffic. Returns and raises like ``plug``."""
    with _connecting(name, plan):
        tap = socket.if_nametoindex(name)
        wiring.remove_rate(tap)
        return bool(plan.rate_bytes_s) and not wiring.set_rate(tap, plan)


def _replug(name: str, key: str, plan: Cable) -> bool:
    """Detach a tap from its bridge, and attach it as ``plan`` says. Returns and raises like ``plug``."""
    with _connecting(name, plan):
        unplug(name)
    return plug(name, key, plan)


def unplug(name: str) -> None:
    """Take a tap down, and remove it from its bridge, with its VLANs and its rate limit."""
    tap = socket.if_nametoindex(name)
    rtnetlink.change(tap, up=False)
    rtnetlink.change(tap, master=0)  # the kernel also drops the port's VLANs
    wiring.remove_rate(tap)


def plug(name: str, key: str, plan: Cable) -> bool:
    """Attach a tap to its bridge, set its VLANs and rate limit from ``plan``, and bring it up.

    Returns true if the rate limit applies in only one direction. Raises ``GuestError`` with the kernel's
    message.
    """
    with _connecting(name, plan):
        if plan.carriers or not bridge_exists(plan.bridge):
            wiring.make_vlan_bridge(key, plan)
        tap, master = socket.if_nametoindex(name), socket.if_nametoindex(plan.bridge)
        rtnetlink.change(tap, mtu=plan.mtu, master=master, mac=plan.address)
        if plan.is_isolated:
            rtnetlink.set_isolated(tap, True)
        if plan.untagged is not None:
            wiring.set_vlans(key, tap, plan)
        one_way = bool(plan.rate_bytes_s) and not wiring.set_rate(tap, plan)
        rtnetlink.change(tap, up=True)  # last, so that nothing passes before the VLANs are set
    return one_way


def _connecting(name: str, plan: Cable) -> contextlib.AbstractContextManager[None]:
    return kernel_errors(f"'{name}' can't be connected to '{plan.bridge}'")


@contextlib.contextmanager
def kernel_errors(failure: str) -> Iterator[None]:
    """Turn the kernel's errors into a ``GuestError`` that begins with ``failure``."""
    try:
        yield
    except OSError as error:
        raise GuestError(f"{failure}: {error}") from error
