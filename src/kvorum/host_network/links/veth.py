"""Creates and changes veth pairs, which are the network cards of containers.

The host's end is attached to a bridge like a VM's tap, before the other end moves into the container. So no
frame leaves a container without its VLAN. A card with ``link_down`` or without a bridge is attached to
nothing.
"""

from __future__ import annotations

import fnmatch
import socket

from kvorum.core import durable
from kvorum.core.guest_errors import GuestError
from kvorum.host_network import rtnetlink
from kvorum.host_network.links import tap
from kvorum.host_network.links.nic import Nic
from kvorum.host_network.links.vlan import NAME_MAX, cable

_DEFAULT_MTU = 1500


def host_end(vmid: int, key: str) -> str:
    """Returns the name of the end that stays on the host, such as ``veth100i0``."""
    return f"veth{vmid}i{key.removeprefix('net')}"


def guest_end(vmid: int, key: str) -> str:
    """Returns the name that the container's end has while it is still on the host."""
    return f"veth{vmid}p{key.removeprefix('net')}"


async def create(vmid: int, key: str, nic: Nic) -> bool:
    """Create a card's pair, and attach the host's end. A failure leaves nothing, and raises ``GuestError``.

    Returns true if the rate limit applies in only one direction (see ``OpenTap.one_way``).
    """
    return await durable.in_thread(_create, vmid, key, nic)


async def change(vmid: int, key: str, old: Nic, new: Nic) -> bool:
    """Change a card's bridge, VLANs, rate limit and link. Returns and raises like ``tap.change_tap``."""
    name = host_end(vmid, key)
    if _is_plugged(old) and _is_plugged(new):
        return await tap.change_port(name, key, old, new)
    return await durable.in_thread(_plug_or_unplug, name, key, new)


async def remove(vmid: int, key: str = "") -> None:
    """Remove a card's pair if it exists, or without ``key`` all of a container's. Raises ``GuestError``."""
    for name in fnmatch.filter((name for _, name in socket.if_nameindex()), host_end(vmid, key or "*")):
        await durable.in_thread(_remove, name)


def _is_plugged(nic: Nic) -> bool:
    return nic.bridge is not None and not nic.link_down


def _create(vmid: int, key: str, nic: Nic) -> bool:
    name = host_end(vmid, key)
    if len(name) > NAME_MAX:
        raise GuestError(f"{key}: '{name}' is too long for an interface's name; use one of net0 to net9")
    bridge_mtu = cable(key, nic, tap.read_bridge(nic.bridge)).mtu if nic.bridge else _DEFAULT_MTU
    _remove(name)
    with tap.kernel_errors(f"{key}: can't create '{name}'"):
        rtnetlink.add_veth(name, guest_end(vmid, key), int(nic.options.get("mtu", bridge_mtu)), nic.mac)
    try:
        return _is_plugged(nic) and _plug_or_unplug(name, key, nic)
    except GuestError:
        _remove(name)
        raise


def _plug_or_unplug(name: str, key: str, nic: Nic) -> bool:
    with tap.kernel_errors(f"{key}: can't disconnect '{name}'"):
        if nic.bridge is None or nic.link_down:
            tap.unplug(name)
            return False
        try:
            return tap.plug(name, key, cable(key, nic, tap.read_bridge(nic.bridge)))
        except GuestError:
            tap.unplug(name)
            raise


def _remove(name: str) -> None:
    if not rtnetlink.index_of(name):
        return
    try:
        with tap.kernel_errors(f"can't remove '{name}'"):
            rtnetlink.delete(socket.if_nametoindex(name))
    except GuestError:
        if rtnetlink.index_of(name):  # otherwise the pair has just ended with the container's namespace
            raise
